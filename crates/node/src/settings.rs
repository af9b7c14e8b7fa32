//! The table of settings. The program derives its flags, `MQRAFT_*` variables and file keys from it, and the
//! packages for Node.js and Python derive their options.

/// Passes the table of settings to the macro `$derive`. Not part of the public interface.
///
/// A row has these parts:
///
/// - A doc comment, which is the help text.
/// - `name: Type`. `data_dir` is the flag `--data-dir`, the variable `MQRAFT_DATA_DIR` and the file key `data-dir`.
///   The caller defines `Time`, `Version` and `LogFormat`, since each face spells them in its own way.
/// - In braces, fields of `Spec` in `crates/daemon/src/settings/spec.rs`: default, aliases, conflicts and others.
/// - `option NAME`, if the packages take the same value. JavaScript spells `NAME` in camel case.
/// - `=> CLOSURE` after that, if the value goes straight to a [`NodeBuilder`](crate::NodeBuilder). The caller
///   imports `integrations::NodeBuilderExt` for these.
///
/// The group of a row decides which commands have its flag.
#[doc(hidden)]
#[macro_export]
macro_rules! settings_table {
    ($derive:ident) => { $derive! {
        BROKER {
            /// URL of the broker, such as mqtt://broker.example:1883. The scheme is mqtt, mqtts, ws or wss, and the
            /// port is optional. If you repeat the flag, all brokers are used at once, so that one may fail.
            /// direct://HOST:PORT connects to a node's --direct port instead
            broker: Vec<String> { value: "URL", split: $crate::__private::input::urls };
            /// User name for the broker
            username: String { value: "NAME" } option username;
            /// File with the password for the broker
            password_file: PathBuf { value: "FILE" } option password_file;
            /// CA certificate (PEM) that the broker's certificate is checked against
            ca: PathBuf { value: "FILE", default: "the system's authorities" } option ca;
            /// TLS client certificate (PEM)
            cert: PathBuf { value: "FILE" } option certificate;
            /// Private key of the TLS client certificate (PEM)
            key: PathBuf { value: "FILE", variables: &["CERT_KEY", "KEY"] } option key;
            /// MQTT version: 5, 3.1.1, or auto, which tries 5 first
            mqtt_version: Version { value: "VERSION", default: "auto" } option mqtt_version;
            /// ALPN protocol name for the TLS handshake
            alpn: String { value: "NAME", default: "none; on port 443 of AWS IoT Core the name it requires" }
                option alpn;
            /// HTTP proxy on the way to the broker: http://HOST:PORT, with USER:PASSWORD@ if it asks for them; or none
            proxy: String { value: "URL", default: "HTTPS_PROXY, unless NO_PROXY covers the broker" } option proxy;
        }
        CLUSTER {
            /// Name of the cluster
            cluster: String { value: "NAME", default: "default" } option cluster => |node, name| node.cluster(name);
            /// First part of every topic, before the cluster's name
            prefix: String { value: "PREFIX", default: "raft" } option prefix => |node, prefix| node.prefix(prefix);
            /// File with the cluster key, the secret that all nodes and clients share
            cluster_key_file: PathBuf {
                value: "FILE",
                default: "/etc/mqraft/cluster.key for root, else ~/.config/mqraft/cluster.key",
                aliases: &["key-file"],
                conflicts: &["--insecure"]
            } option cluster_key_file;
            /// Runs without a cluster key; only with a broker on this machine
            insecure: bool {} option insecure;
            /// Runs without a cluster key, for a broker that authenticates its clients, for example by
            /// certificates. Any client that may publish to the cluster's topics is then a member. Needs TLS
            trust_broker: bool { conflicts: &["--cluster-key-file", "--insecure"] } option trust_broker;
            /// How long to wait for an answer
            timeout: Time { value: "TIME", default: "10s" }
                option request_timeout => |node, time| node.request_timeout(time.0);
            /// MQTT client id, for brokers that identify clients by it
            client_id: String { value: "ID", default: "random for each session" } option client_id;
        }
        IDENTITY {
            /// Name of the node, unique in the cluster
            id: String { value: "ID", default: "the host name" } option id;
            /// Names of the voting nodes of a new cluster, such as gw-1,gw-2,gw-3. Give every node the same list.
            /// All of them must be online for the first start. A node that is not in the list joins as an observer
            voters: Vec<String> { value: "A,B,C", split: $crate::__private::input::words }
                option voters => |node, names| node.voters(names);
            /// Forms a new cluster from the first N nodes that are started with the same N. Prefer --voters: if 2N
            /// nodes are ever started with --expect and cannot all reach each other, they may form two clusters. A
            /// node that has lost its data directory counts twice
            expect: u32 { value: "N", conflicts: &["--voters"] }
                option expect_voters => |node, count| node.expect_voters(count);
            /// Joins the existing cluster or forms one, without a list: the node with the smallest name forms it,
            /// and up to five nodes get a vote. Nodes that cannot reach each other at their first start may form two
            /// clusters; to rule that out, use --voters
            auto: bool { conflicts: &["--voters", "--expect"] }
                option auto => |node, on| if on { node.auto() } else { node };
            /// Like --auto, but waits for a cluster instead of forming one: for every machine but the first
            join: bool { conflicts: &["--voters", "--expect"] }
                option join => |node, on| if on { node.join() } else { node };
            /// Data directory, for this node alone
            data_dir: PathBuf { value: "DIR", default: "/var/lib/mqraft for root, else ~/.local/state/mqraft" }
                option data_dir => |node, dir| node.data_dir(dir);
            /// Preference for becoming leader: the voter with the lowest metric is preferred, and voters without a
            /// metric come last
            metric: f64 { value: "N", default: "none" } option metric => |node, metric| node.metric(metric);
            /// How long a service may be down after its machine fails, from 1s (500ms with --direct) to 15m. Give
            /// all machines the same time. The other timeouts are derived from it unless you set them. A longer time
            /// tolerates longer outages and causes less traffic
            failover: Time { value: "TIME", default: "none" } option failover => |node, time| node.failover(time.0);
            /// Address on which to listen for the other nodes, such as 0.0.0.0:7374. Port 0 picks a free port.
            /// Nodes that reach each other directly keep working while the broker is down. Only peers that have the
            /// cluster key are accepted
            direct: String { value: "ADDRESS:PORT", default: "off" }
                option direct => |node, address| node.direct(address);
            /// With `broker`, two machines can fail over without a third node, because the broker decides which one
            /// continues. The broker must be a single process. A clustered or bridged broker may
            /// let both continue
            tiebreaker: String { value: "KIND", default: "none", conflicts: &["--fence"] }
                option tiebreaker => |node, kind| node.tiebreaker(kind);
            /// Shell command that powers off the other machine of a pair, so that this one can continue alone. It
            /// must exit with 0 only once that machine is off. MQRAFT_PEER holds the name of the other node
            fence: String { value: "COMMAND", default: "none", verbatim: true }
                option fence => |node, command| node.fence(command);
            /// Lets one machine of a pair continue alone when the tiebreaker cannot decide, as after a power cut.
            /// The machine does so once it has reached the broker for this long without a sign of its peer. Writes
            /// that only the peer had are set aside when it returns. Both machines need the same time and the same
            /// single broker, which must deliver the peer's messages. A machine that is alone then depends on the
            /// broker, and waits this long after each start
            take_over_after: Time { value: "TIME", default: "off" }
                option take_over_after => |node, time| node.take_over_after(time.0);
        }
        NODE {
            /// Label shown with the node in `mqraft nodes`; repeatable
            tags: BTreeMap<String, String> { value: "KEY=VALUE", flag: "tag" }
                option tags => |node, tags| tags.into_iter().fold(node, |node, (key, value)| node.tag(key, value));
            /// How long a voter waits for a silent leader before it starts an election. If your broker charges for
            /// each message, 40s on all voters saves money
            election_timeout: Time { value: "TIME", default: "1s" }
                option election_timeout => |node, time| node.election_timeout(time.0);
            /// Interval of an idle leader's heartbeats
            heartbeat_interval: Time { value: "TIME", default: "two fifths of the election timeout" }
                option heartbeat_interval => |node, time| node.heartbeat_interval(time.0);
            /// Transfers leadership to a voter whose metric has been better for this long; `never` turns it off
            transfer_after: String { value: "TIME", default: "5s", aliases: &["hand-over-after"] };
            /// By how much the other voter's metric must be better
            transfer_margin: f64 { value: "N", default: "0", aliases: &["hand-over-margin"] };
            /// Minimum time as leader before such a transfer; doubled with each change of leader in the last hour
            transfer_tenure: Time { value: "TIME", default: "10s", aliases: &["hand-over-tenure"] };
            /// Keeps the number of voters at 3, 5 or 7: an observer replaces a voter that is unreachable for
            /// --autopilot-dwell
            autopilot: u32 { value: "N", default: "off" }
                option autopilot => |node, voters| node.autopilot($crate::config::Autopilot::of(voters as usize));
            /// How long a voter must be unreachable, and an observer online, before --autopilot swaps them
            autopilot_dwell: Time { value: "TIME", default: "5m" };
            /// Leads a fleet of node-raft-over-mqtt 1.2.1 nodes whose certificates have this common name
            legacy_prefix: String { value: "CN", default: "off", file: InFile::Required("legacy", "prefix") }
                option legacy => |node, name| node.legacy(name);
            /// Serves JSON requests of any MQTT client while this node is leader; clients may read all keys
            requests: bool { default: "off", file: InFile::Required("requests", "enabled") };
            /// Key prefix that JSON requests may write; repeatable
            request_write: Vec<String> { value: "PREFIX", file: InFile::Optional("requests", "write") };
            /// Key prefix to publish as retained messages while this node is leader; '' is all keys; repeatable
            mirror: Vec<String> { value: "PREFIX", default: "none", file: InFile::Required("mirror", "prefixes") }
                option mirror => |node, prefixes| node.mirror(prefixes);
            /// Uses one MQTT session for everything, for brokers that allow one session for each user or client id
            one_session: bool { default: "detected at the start, with a short interruption" }
                option one_session => |node, on| if on { node.one_session() } else { node };
            /// Shows the cluster in Home Assistant, below this discovery prefix (usually `homeassistant`)
            homeassistant_prefix: String {
                value: "PREFIX",
                default: "off",
                file: InFile::Optional("homeassistant", "prefix")
            } option home_assistant => |node, prefix| node.home_assistant(prefix);
        }
        HTTP {
            /// Serves a dashboard, metrics, health and JSON requests over HTTP on this address, such as
            /// 127.0.0.1:7373
            http: String { value: "ADDRESS", default: "off; for `mqraft ui` 127.0.0.1:7373" };
            /// File with the token that HTTP clients must send; required if other machines can reach the address
            http_token_file: PathBuf { value: "FILE" };
            /// File with a second token that only reads, as for Prometheus or a screen on the wall
            http_read_token_file: PathBuf { value: "FILE" };
            /// Site that may show the dashboard in a frame, such as http://homeassistant.local:8123; repeatable
            http_allow_frame: Vec<String> { value: "ORIGIN", default: "none" };
        }
        LOG {
            /// Format of the log on stderr
            log_format: LogFormat { value: "FORMAT", default: "text" };
        }
        // No flags, since every user of a machine can read the flags of its processes.
        SECRET {
            /// Password for the broker
            password: String { verbatim: true, file: InFile::No } option password;
            /// The cluster key
            cluster_key: String { file: InFile::No } option cluster_key;
        }
    }};
}
