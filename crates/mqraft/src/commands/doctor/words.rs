//! The doctor's findings in words: a sentence and a remedy for each.

use std::time::Duration;

use doctor::{Finding, Outcome, Purpose, Report, RoundTrip, Severity, Timeouts};
use raft_over_mqtt::__private::KEEP_SESSIONS;
use serde_json::{Value, json};

use super::verdict::{Verdict, said, severity};

/// Speaks of one node and its topics.
pub(super) struct Words {
    root: String,
    id: String,
}

impl Words {
    pub(super) fn new(prefix: &str, cluster: &str, id: &str) -> Words {
        Words {
            root: format!("{prefix}/{cluster}"),
            id: id.to_owned(),
        }
    }

    pub(super) fn report(&self, report: &Report) -> String {
        let Words { root, id } = self;
        let mut lines = vec![format!("{} for {id}, of {root}", report.broker)];
        let (works, told): (Vec<&Finding>, Vec<&Finding>) =
            report.findings.iter().partition(|finding| is_well(finding));
        let mut works = (!works.is_empty()).then(|| said("topic", topics(&works)).text(""));
        for finding in told {
            // The line about topics comes before the checks that use those topics.
            let on_topics = !matches!(
                finding,
                Finding::Connected { .. }
                    | Finding::SilentToVersion5(_)
                    | Finding::NameTaken
                    | Finding::EndsSessions(_)
                    | Finding::NoStatusForAuto
                    | Finding::Topic { .. }
            );
            if on_topics && let Some(works) = works.take() {
                lines.push(works);
            }
            lines.push(self.say(finding, &report.broker).text(""));
        }
        lines.extend(works);
        lines.push(summary(report));
        lines.join("\n")
    }

    pub(super) fn json(&self, report: &Report) -> Value {
        let json = |finding| self.say(finding, &report.broker).json();
        json!({
            "broker": report.broker,
            "severity": severity(report.severity()),
            "findings": report.findings.iter().map(json).collect::<Vec<_>>(),
        })
    }

    pub(super) fn say(&self, finding: &Finding, broker: &str) -> Verdict {
        let id = &self.id;
        let said = match finding {
            Finding::Connected { version, took } => Verdict {
                remedy: (*version != "5").then(|| {
                    "nothing has to change; with MQTT 5 the broker could report which topics its access list forbids"
                        .to_owned()
                }),
                data: json!({ "version": version, "ms": millis(*took) }),
                ..said("connect", format!("connected, MQTT {version}, in {}", ms(*took)))
            },
            Finding::SilentToVersion5(waited) => said(
                "version",
                format!("the broker does not answer MQTT 5: each new process waits {} for it", ms(*waited)),
            )
            .or("--mqtt-version 3.1.1, for nodes and commands"),
            Finding::NotConnected(reason) => said("connect", format!("{reason}{}", daemon::exit::password_hint(reason))),
            Finding::NotLoggedIn => said(
                "user",
                format!("not tried: logging in could end the session of a running {id}, and depose it as leader"),
            )
            .or(
                "use --force-login if no node runs as this user, else also choose a user that no node has (--username); or let the broker allow several sessions (Mosquitto: use_username_as_clientid false)",
            ),
            Finding::OneSession => said(
                "user",
                "this broker allows each user one session: a second login ends the first, or is refused",
            )
            .or("a cluster works with this; give each node, and each client beside them, a user of its own"),
            Finding::KeepsMessages(true) => said("session", "messages are queued for a disconnected consumer"),
            Finding::KeepsMessages(false) => {
                said("session", "nothing is queued for a disconnected client, so a consumer loses messages in every failover").or(KEEP_SESSIONS)
            }
            Finding::ReusesPacketIds => said("session", "packet ids are reused, so a consumer cannot recognise repeats or dropped messages")
                .or("a cluster works with this; for `exactly_once`, use a broker that keeps its packet ids, such as Mosquitto"),
            Finding::SendsCopies => said("session", "a message comes once for each filter that matches, so a consumer whose filters overlap handles it twice")
                .or("use MQTT 5, or let the broker send one copy (Mosquitto: allow_duplicate_messages false)"),
            Finding::PacketLimit { max, announced } => packet_limit(*max, *announced),
            Finding::NameTaken => said("name", format!("a process called {id} is already running")).or(
                format!(
                    "good, if it is the node with these settings; a second {id} would not start: give it another --id"
                ),
            ),
            Finding::Heard(nodes) => said("cluster", format!("heard of {}", nodes.join(", "))).with(json!({ "nodes": nodes })),
            Finding::Topic {
                topic,
                purpose,
                outcome,
            } => {
                let mut said = self.topic(topic, *purpose, outcome);
                if finding.severity() == Severity::Warning && !matches!(outcome, Outcome::Throttled(_)) {
                    said.finding += match purpose.is_for_presence() {
                        true => "; voters elect and write without this, but may not know which nodes are online",
                        false => "; the cluster works, but other MQTT clients go without this",
                    };
                }
                said
            }
            Finding::NoStatusForAuto => said("auto", "with --auto or --join nodes find each other by their statuses")
                .or("use this machine's own --username, give the right above, or name the voters: --voters A,B,C"),
            Finding::EndsSessions(topic) => said("session", format!("the broker ends the session for a message on {topic}: a node would lose it again and again"))
                .or("give the right above"),
            Finding::Retain { kept, cleared } => retain(*kept, *cleared),
            Finding::RetainedWithoutWildcards => said(
                "retain",
                "retained messages reach only subscriptions without wildcards",
            )
            .or(format!(
                "a cluster works with this; other clients subscribe to exact topics, such as {}/leader",
                self.root
            )),
            Finding::Tiebreaker(finding) => super::tiebreaker::verdict(finding),
            Finding::Will(after) => will(*after),
            Finding::WillRefused(reason) => said(
                "will",
                format!("the broker refuses a session with a node's will: {reason}"),
            )
            .or("the broker must allow a retained will at QoS 1 on the node's own status"),
            Finding::SilentWill { keep_alive, after } => silent_will(*keep_alive, *after),
            Finding::RoundTrip(trip) => round_trip(trip),
            Finding::Nagle {
                second_of_two,
                ours,
            } => nagle(*second_of_two, *ours, finding.is_slowed_by_nagle()),
            Finding::Payload {
                largest,
                needed,
                took,
            } => payload(*largest, *needed, *took, finding.severity(), broker),
            Finding::Burst {
                sent,
                size,
                arrived,
            } => burst(*sent, *size, *arrived),
            Finding::Timeouts(timeouts) => self::timeouts(timeouts),
            Finding::NoTime(what) => said("time", format!("no time was left for {what}"))
                .or("allow more time: --timeout TIME"),
            Finding::Interrupted => said("time", "interrupted"),
            _ => said("other", format!("{finding:?}")),
        };
        said.rated(finding.severity())
    }

    fn topic(&self, topic: &str, purpose: Purpose, outcome: &Outcome) -> Verdict {
        let what = match purpose {
            Purpose::Own => "frames to this node",
            Purpose::Broadcast => "frames to every node",
            Purpose::Peer => "frames to another voter",
            Purpose::OwnRoll | Purpose::Roll => "presence of nodes",
            Purpose::Status => "this node's birth and will",
            Purpose::Leader => "the leader's name",
            Purpose::Requests => "requests",
            Purpose::Answers => "answers to requests",
            Purpose::Mirror => "mirrored keys",
            Purpose::Services => "where services run",
            _ => "a node's topic",
        };
        let (read, write) = (self.read_filter(purpose), self.write_filter(purpose));
        let subject = format!("{topic} ({what})");
        let (sentence, remedy) = match outcome {
            Outcome::Works => (format!("{subject} works"), None),
            Outcome::Untried => (
                format!(
                    "{subject} was not tried: running nodes would log the test message as a problem"
                ),
                None,
            ),
            Outcome::PublishRefused(detail) => (
                format!("{subject}: the broker refuses the publish: {detail}"),
                Some(format!("let this user write {write}")),
            ),
            Outcome::Throttled(detail) => (
                format!("{subject}: the broker did not take the message for now: {detail}"),
                Some(
                    "nodes send again what is lost; if this lasts, raise the broker's quotas"
                        .to_owned(),
                ),
            ),
            Outcome::SubscribeRefused => (
                format!("{subject}: the broker refuses the subscription"),
                Some(format!("let this user read {read}")),
            ),
            Outcome::NotReadable => (
                format!("{subject}: published messages do not come back"),
                Some(format!("let this user read {read}")),
            ),
            Outcome::Lost => (
                format!("{subject}: published messages do not come back"),
                Some(format!("let this user write {write} and read {read}")),
            ),
            Outcome::NotTold if purpose == Purpose::Requests => (
                format!("{subject}: cannot find out whether a node may read requests"),
                Some(format!("make sure that this user may read {read}")),
            ),
            Outcome::NotTold => (
                format!("{subject}: MQTT 3.1.1 does not report whether a node may publish here"),
                Some(format!("make sure that this user may write {write}")),
            ),
            _ => (format!("{subject}: {outcome:?}"), None),
        };
        let outcome = match outcome {
            Outcome::Works => "works",
            Outcome::PublishRefused(_) => "publish-refused",
            Outcome::Throttled(_) => "throttled",
            Outcome::SubscribeRefused => "subscribe-refused",
            Outcome::NotReadable => "not-readable",
            Outcome::Lost => "lost",
            Outcome::NotTold => "not-told",
            _ => "not-tried",
        };
        Verdict {
            remedy,
            data: json!({ "topic": topic, "outcome": outcome }),
            ..said("topic", sentence)
        }
    }

    fn read_filter(&self, purpose: Purpose) -> String {
        let Words { root, id } = self;
        match purpose {
            Purpose::Own | Purpose::Peer => format!("{root}/rpc/{id}/+"),
            Purpose::Broadcast => format!("{root}/rpc/all/+"),
            Purpose::OwnRoll => format!("{root}/roll/{id}/+"),
            Purpose::Roll => format!("{root}/roll/all/+"),
            Purpose::Status => format!("{root}/nodes/+/status"),
            Purpose::Leader => format!("{root}/leader"),
            Purpose::Requests | Purpose::Answers => format!("{root}/req/+"),
            _ => format!("{root}/kv/#"),
        }
    }

    fn write_filter(&self, purpose: Purpose) -> String {
        let Words { root, id } = self;
        match purpose {
            Purpose::Own | Purpose::Peer | Purpose::Broadcast => format!("{root}/rpc/+/{id}"),
            Purpose::OwnRoll | Purpose::Roll => format!("{root}/roll/+/{id}"),
            Purpose::Status => format!("{root}/nodes/{id}/status"),
            Purpose::Leader => format!("{root}/leader"),
            Purpose::Requests | Purpose::Answers => format!("{root}/req/+/#"),
            Purpose::Services => format!("{root}/services/#"),
            _ => format!("{root}/kv/#"),
        }
    }
}

fn retain(kept: bool, cleared: Option<bool>) -> Verdict {
    let data = json!({ "kept": kept, "cleared": cleared });
    let said = match (kept, cleared) {
        (false, _) => said(
            "retain",
            "later subscribers do not get retained messages",
        )
        .or("allow retained messages (Mosquitto: retain_available true): without them, starting nodes are slow to learn which nodes are online, other clients never learn the leader, and no consumer counts exactly"),
        (true, Some(false)) => said(
            "retain",
            "retained messages cannot be removed",
        )
        .or("an empty message must remove a retained message: this is a fault of the broker"),
        (true, Some(true)) => said(
            "retain",
            "retained messages are kept, and removed",
        ),
        (true, None) => said("retain", "retained messages are kept"),
    };
    said.with(data)
}

fn will(after: Option<Duration>) -> Verdict {
    let data = json!({ "ms": after.map(millis) });
    let said = match after {
        None => said("will", "no will came after an ungraceful end").or(
            "a broker must publish wills: without them the end of a leader is noticed by --election-timeout alone",
        ),
        Some(after) => {
            let sentence = format!("a will came {} after an ungraceful end", ms(after));
            said("will", sentence)
        }
    };
    said.with(data)
}

fn silent_will(keep_alive: Duration, after: Option<Duration>) -> Verdict {
    let promised = keep_alive.as_secs();
    let data = json!({ "keep_alive_s": promised, "ms": after.map(millis) });
    let said = match after {
        Some(after) => said(
            "keep-alive",
            format!(
                "the will of a client that fell silent (keep alive {promised} s) came after {:.1} s; until then --election-timeout decides",
                after.as_secs_f64()
            ),
        ),
        None => said(
            "keep-alive",
            format!("no will came for a client that fell silent (keep alive {promised} s)"),
        )
        .or("the broker ignores keep alives: nodes that vanish would be shown as online"),
    };
    said.with(data)
}

fn round_trip(trip: &RoundTrip) -> Verdict {
    let RoundTrip {
        samples,
        lost,
        p50,
        p99,
        max,
    } = trip;
    let mut sentence = format!(
        "round trip {} (p50), {} (p99), {} (longest of {samples})",
        ms(*p50),
        ms(*p99),
        ms(*max)
    );
    let mut remedy = None;
    if *samples == 0 {
        sentence = format!("none of {lost} messages at QoS 0 came back, though at QoS 1 they do");
        remedy = Some("frames go at QoS 0: the broker must deliver messages at QoS 0".to_owned());
    } else if *lost > 0 {
        sentence += &format!("; {lost} did not come back");
        let why =
            "an idle broker that drops single messages at QoS 0 is overloaded, or limits the rate";
        remedy = Some(why.to_owned());
    }
    Verdict {
        remedy,
        data: json!({
            "samples": samples, "lost": lost,
            "p50_ms": millis(*p50), "p99_ms": millis(*p99), "max_ms": millis(*max),
        }),
        ..said("round-trip", sentence)
    }
}

fn nagle(second_of_two: Duration, ours: Duration, slowed: bool) -> Verdict {
    let data = json!({ "second_of_two_ms": millis(second_of_two), "ours_ms": millis(ours) });
    let said = if slowed {
        let sentence = format!(
            "the broker has Nagle's algorithm on: plain clients wait {} for the second of two messages",
            ms(second_of_two)
        );
        let why = match cfg!(target_os = "linux") {
            true => "nodes on Linux do not wait; for all others set_tcp_nodelay true (Mosquitto)",
            false => "nodes wait likewise on this system: set_tcp_nodelay true (Mosquitto)",
        };
        said("nagle", sentence).or(why)
    } else {
        let after = ms(second_of_two);
        said(
            "nagle",
            format!("no waiting by Nagle's algorithm ({after})"),
        )
    };
    said.with(data)
}

fn payload(
    largest: usize,
    needed: usize,
    took: Duration,
    severity: Severity,
    broker: &str,
) -> Verdict {
    let data = json!({ "largest": largest, "needed": needed, "ms": millis(took) });
    let said = match severity {
        Severity::Fault => said(
            "payload",
            format!("frames of {largest} bytes come back, larger ones vanish; nodes send up to {needed}: large writes fail, and a node that is behind cannot catch up"),
        )
        .or("let the broker take 262144 bytes (Mosquitto: message_size_limit), or announce its limit (max_packet_size): nodes stay below an announced limit"),
        Severity::Warning => {
            let slow = said(
                "payload",
                format!("a frame of {largest} bytes takes {}", ms(took)),
            );
            let websocket = broker.starts_with("ws");
            slow.or(match websocket {
                true => "Mosquitto 2.0 sends 4 KiB in 100 ms by WebSocket: use mqtt:// or mqtts:// where you can",
                false => "nodes that catch up need many such frames: the network or the broker limits the rate",
            })
        }
        _ => said(
            "payload",
            format!("frames of {largest} bytes come back, in {}", ms(took)),
        ),
    };
    said.with(data)
}

fn packet_limit(max: usize, announced: bool) -> Verdict {
    let data = json!({ "max_packet": max, "announced": announced });
    let said = match announced {
        true => said(
            "packet-limit",
            format!("the broker takes packets of up to {max} bytes, and says so"),
        )
        .or("nothing has to change: nodes split larger messages"),
        false => said(
            "packet-limit",
            format!("the broker hangs up at packets above about {max} bytes, without announcing a limit"),
        )
        .or("nothing has to change: each node loses a session or two until it has found out, and then splits larger messages"),
    };
    said.with(data)
}

fn burst(sent: usize, size: usize, arrived: usize) -> Verdict {
    let data = json!({ "sent": sent, "size": size, "arrived": arrived });
    let said = match arrived < sent {
        true => said(
            "burst",
            format!("{arrived} of {sent} frames of {size} bytes came back from a burst"),
        )
        .or("raise the broker's queues (Mosquitto: max_queued_messages 100000, max_queued_bytes 0): lost frames are sent again, which costs time"),
        false => said("burst", format!("all {sent} frames of a burst came back")),
    };
    said.with(data)
}

fn timeouts(timeouts: &Timeouts) -> Verdict {
    let Timeouts {
        election_timeout,
        heartbeat_interval,
        pace,
        shortest,
        recommended,
    } = timeouts;
    let data = json!({
        "election_timeout_ms": millis(*election_timeout),
        "heartbeat_interval_ms": millis(*heartbeat_interval),
        "round_trip_ms": millis(pace.round_trip),
        "large_frame_ms": pace.large_frame.map(millis),
        "shortest_ms": millis(*shortest),
        "recommended_ms": millis(*recommended),
    });
    let large = pace.large_frame.map_or_else(String::new, |took| {
        format!(", or {} behind a large frame", ms(took))
    });
    let (configured, shortest) = (ms(*election_timeout), ms(*shortest));
    let say = format!("--election-timeout {}ms", recommended.as_millis());
    let said = match timeouts.severity() {
        Severity::Fine => said(
            "timeouts",
            format!("an election timeout of {configured} suits this broker; {shortest} would do"),
        ),
        Severity::Warning => said(
            "timeouts",
            format!("an election timeout of {configured} leaves little room: {shortest} would be comfortable"),
        )
        .or(format!("{say}, on every voter")),
        _ => said(
            "timeouts",
            format!(
                "an election timeout of {configured} with heartbeats each {} is too short: a frame took up to {}{large}",
                ms(*heartbeat_interval),
                ms(pace.round_trip)
            ),
        )
        .or(format!("{say}, on every voter: else leaders are deposed in ordinary operation")),
    };
    said.with(data)
}

/// One line for all topics that work.
fn is_well(finding: &Finding) -> bool {
    matches!(finding, Finding::Topic { outcome, .. } if matches!(outcome, Outcome::Works | Outcome::Untried))
}

fn topics(works: &[&Finding]) -> String {
    let mut untried = Vec::new();
    for finding in works {
        if let Finding::Topic {
            topic,
            outcome: Outcome::Untried,
            ..
        } = finding
        {
            untried.push(topic.as_str());
        }
    }
    let count = works.len() - untried.len();
    let mut text = format!("{count} topics work as a node needs them");
    if !untried.is_empty() {
        text += &format!("; not tried beside running nodes: {}", untried.join(", "));
    }
    text
}

fn summary(report: &Report) -> String {
    let count = |severity| {
        let all = report.findings.iter().map(Finding::severity);
        all.filter(|found| *found == severity).count()
    };
    let (faults, warnings) = (count(Severity::Fault), count(Severity::Warning));
    let plural = |count: usize, what: &str| match count {
        1 => format!("1 {what}"),
        _ => format!("{count} {what}s"),
    };
    if faults == 0 && !report.is_complete() {
        return "not examined to the end".to_owned();
    }
    match (faults, warnings) {
        (0, 0) => "fit for a node".to_owned(),
        (0, warnings) => format!("fit for a node, with {}", plural(warnings, "warning")),
        (faults, 0) => format!("not fit for a node: {}", plural(faults, "fault")),
        (faults, warnings) => format!(
            "not fit for a node: {}, {}",
            plural(faults, "fault"),
            plural(warnings, "warning")
        ),
    }
}

/// To three digits.
fn ms(span: Duration) -> String {
    let millis = millis(span);
    match millis {
        _ if millis < 10.0 => format!("{millis:.2} ms"),
        _ if millis < 100.0 => format!("{millis:.1} ms"),
        _ if millis < 1_000.0 => format!("{millis:.0} ms"),
        _ => format!("{:.2} s", millis / 1e3),
    }
}

/// In milliseconds, to the microsecond.
fn millis(span: Duration) -> f64 {
    (span.as_secs_f64() * 1e6).round() / 1e3
}
