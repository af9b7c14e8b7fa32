//! What the library offers and each package lacks, with the reason: a new function of the library fails this test
//! until the packages offer it too, or it is said here why they do not.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// A function of the library by file, and what it is called in JavaScript; or `-` and why it is not there. Python has the
/// same names in its own spelling.
const FUNCTIONS: &str = "
builder.rs            elect               elect
builder.rs            initialize          RaftNode
builder.rs            prefix              prefix
builder.rs            cluster             cluster
builder.rs            voters              voters
builder.rs            witness             witness
builder.rs            expect_voters       expectVoters
builder.rs            auto                auto
builder.rs            join                join
builder.rs            data_dir            dataDir
builder.rs            tag                 tags
builder.rs            metric              metric
builder.rs            failover            failover
builder.rs            tiebreaker          tiebreaker
builder.rs            fence               fence
builder.rs            take_over_after     takeOverAfter
builder.rs            direct              direct
builder.rs            election_timeout    electionTimeout
builder.rs            heartbeat_interval  heartbeatInterval
builder.rs            hand_over           handOver
builder.rs            stall_timeout       stallTimeout
builder.rs            stderr_warnings     stderrWarnings
builder.rs            autopilot           autopilot
builder.rs            request_timeout     requestTimeout
builder.rs            keys                clusterKeyFile
builder.rs            cluster_key         clusterKey
builder.rs            insecure            insecure
builder.rs            legacy              legacy
builder.rs            common_name         - programs for node-raft-over-mqtt 1.2.1 get it from their certificate
builder.rs            one_session         oneSession
builder.rs            log_function        - `log_lines` has the same lines, with their levels
node/handle.rs        name                - the caller has it
node/handle.rs        set_tags            - not yet asked for: `tags` sets them at the start
node/handle.rs        get_str             get
node/handle.rs        put_str             put
node/handle.rs        is_leader           isLeader
node/handle.rs        fencing_token       token
node/handle.rs        role                role
node/handle.rs        term                term
node/handle.rs        leader              leader
node/handle.rs        wait_for_leader     waitForLeader
node/handle.rs        metric              metric
node/handle.rs        set_metric          setMetric
node/handle.rs        set_keys            - a restart takes a new key from its file; the other nodes go on meanwhile
node/handle.rs        leader_metric       leaderMetric
node/handle.rs        presence_manager    nodes
node/handle.rs        status              status
node/handle.rs        watch_status        change
node/handle.rs        put                 put
node/handle.rs        delete              delete
node/handle.rs        compare_and_swap    cas
node/handle.rs        get                 get
node/handle.rs        get_stale           getStale
node/handle.rs        metrics             - for operators: the HTTP server of `mqraft` has them
node/handle.rs        cluster_facts       health
node/handle.rs        election_timeout    electionTimeout
node/handle.rs        heartbeat_interval  heartbeatInterval
node/handle.rs        log                 - programs for node-raft-over-mqtt 1.2.1 have it; others have a logger of their own
node/handle.rs        log_function        - as `log`
node/handle.rs        set_log_function    - as `log`
node/handle.rs        take_log_function   - as `log`
node/handle.rs        kv                  put
node/handle.rs        messaging           publish
node/handle.rs        stopped             stop
node/handle.rs        shutdown            stop
leadership.rs         token               token
leadership.rs         kv                  kv
leadership.rs         messaging           publish
leadership.rs         is_held             isHeld
leadership.rs         remaining           - a time that a pause of the event loop makes wrong; the token does not go wrong
leadership.rs         is_stop_requested   signal
leadership.rs         stop_requested      signal
leadership.rs         lost                signal
leadership.rs         leadership          leadership
elect.rs              replicas            replicas
elect.rs              single_broker       singleBroker
elect.rs              ephemeral           ephemeral
elect.rs              take_over           takeOver
lead.rs               try_lead            tryLead
lead.rs               lead                - tryLead returns a value too
lead.rs               step_down           stepDown
kv/handle.rs          with_timeout        timeout
kv/handle.rs          with_stall_timeout  stallTimeout
kv/handle.rs          timeout             timeout
kv/handle.rs          propose             - put, delete, cas and txn say the same
kv/handle.rs          put                 put
kv/handle.rs          put_with            put
kv/handle.rs          delete              delete
kv/handle.rs          compare_and_swap    cas
kv/handle.rs          transact            txn
kv/handle.rs          add                 add
kv/handle.rs          get                 get
kv/handle.rs          get_str             get
kv/handle.rs          put_str             put
kv/handle.rs          read                - get says the same
kv/handle.rs          range               - list reads a whole range, however many answers that takes
kv/handle.rs          list                list
kv/handle.rs          watch               watch
kv/handle.rs          list_and_watch      current
kv/handle.rs          grant               grant
kv/handle.rs          keep_alive          keepAlive
kv/handle.rs          revoke              revoke
kv/handle.rs          lease               - for operators: `mqraft lease` shows it
kv/handle.rs          leases              - for operators: `mqraft lease` shows them
kv/handle.rs          until               - as `remaining`
kv/watch.rs           next                watch
kv/watch.rs           next_batch          watch
lock/mod.rs           value               token
lock/mod.rs           token               token
lock/mod.rs           until               - as `remaining`
lock/mod.rs           fence               - for `mqraft run --sync-dir`; a program passes the token on
lock/mod.rs           is_held             isHeld
lock/mod.rs           lost                signal
lock/mod.rs           session             - each lock has a session of its own
lock/mod.rs           release             release
lock/mod.rs           lock                lock
lock/mod.rs           try_lock            tryLock
lock/mod.rs           semaphore           permits
lock/mod.rs           try_semaphore       permits
lock/mod.rs           campaign            campaign
lock/mod.rs           elected             elected
lock/mod.rs           watch_election      - whileElected and elected answer what it was wanted for
contender.rs          while_elected       whileElected
contender.rs          election_ttl        - the default of `ttl`
contender.rs          contend             lock
contender.rs          next                lock
service/contender.rs  as_candidate        candidate
service/contender.rs  while_elected_as    whileElected
service/contender.rs  next                candidate
service/contender.rs  lost                signal
service/contender.rs  dismissed           signal
service/contender.rs  ended               signal
service/contender.rs  release             release
service/candidate.rs  new                 candidate
service/candidate.rs  set_unfit           setUnfit
service/candidate.rs  step_down           stepDown
service/candidate.rs  shut_down           release
service/candidate.rs  healthy             - for the checks of `mqraft run`; a program judges itself, and calls setUnfit
service/candidate.rs  unhealthy           - as `healthy`
service/candidate.rs  crashed             - work that throws is reported so
service/candidate.rs  restarted           - as `healthy`
service/candidate.rs  of                  - for `mqraft run`, which supervises a process
service/candidate.rs  state               - as `of`
service/candidate.rs  set_trouble         - as `of`
service/candidate.rs  step                - as `of`
service/candidate.rs  tick_due            - as `of`
service/candidate.rs  reconfigure         - for `mqraft config reload`; a program makes a new candidate
service/candidate.rs  announce_return     - as `reconfigure`
service/candidate.rs  lost_claim          - for `mqraft run`, whose watchdog may end a claim
service/candidate.rs  take_news           - for `--on-event` of `mqraft run`
service/operator.rs   services            request
service/operator.rs   service             request
service/operator.rs   list                request
service/operator.rs   drained             request
service/operator.rs   accept_copy         request
service/operator.rs   watch_services      - for dashboards; any MQTT client has the retained topics
service/operator.rs   changed             - as `watch_services`
service/order.rs      order               - for operators: `mqraft service` waits for an order
service/order.rs      settled             - as `order`
service/order.rs      reports             - as `order`
session.rs            begin               grant
session.rs            lease               lease
session.rs            ttl                 ttl
session.rs            kv                  - there is no other state than the node's
session.rs            until               - as `remaining`
session.rs            is_alive            isHeld
session.rs            ended               signal
session.rs            end                 release
client/mod.rs         connect             connect
client/mod.rs         through_node        - for the services of `mqraft node`; a program has its node in its own process
client/mod.rs         kv                  put
client/mod.rs         messaging           publish
client/mod.rs         is_connected        - a request says why it got no answer
client/mod.rs         set_keys            - a new client takes a new key
client/mod.rs         close               close
connection.rs         new                 broker
connection.rs         and                 broker
connection.rs         split               - of use only where brokers are examined one by one
connection.rs         credentials         username
connection.rs         login               password
connection.rs         client_id           clientId
connection.rs         password_file       passwordFile
connection.rs         load_certificates   certificate
connection.rs         tls                 ca
connection.rs         keep_alive          keepAlive
connection.rs         failover            failover
connection.rs         version             mqttVersion
connection.rs         alpn                alpn
connection.rs         proxy               proxy
connection.rs         trust_broker        trustBroker
connection.rs         url                 - the caller has it
presence/manager.rs   active_nodes        nodes
presence/manager.rs   active_nodes_count  nodes
presence/manager.rs   agreed              - nodes tells who is there; `mqraft nodes` what was agreed
presence/manager.rs   changes             presence
presence/manager.rs   watch_connection    connection
presence/manager.rs   next                presence
presence/agreed.rs    watch               - nodes tells who is there; `mqraft nodes` what was agreed
presence/agreed.rs    next                - as `watch`
work.rs               work                - not yet asked for: elections by name share work too
work.rs               node_work           - as `work`
work.rs               next                - as `work`
barrier.rs            barrier             - not yet asked for: a watch on a key does it
barrier.rs            reset_barrier       - as `barrier`
messaging/client.rs   messaging           publish
messaging/client.rs   publish             publish
messaging/client.rs   publish_with        retain
messaging/client.rs   publish_with_properties responseTopic
messaging/client.rs   reply               reply
messaging/client.rs   set_will            setWill
messaging/client.rs   subscribe           subscribe
messaging/client.rs   subscribe_with      qos
messaging/client.rs   close               close
consumer/consume.rs   consume             consume
consumer/consume.rs   remove_consumer     removeConsumer
consumer/consume.rs   consume_with        consume
consumer/consume.rs   consume_batches     consumeBatches
consumer/options.rs   batch               batch
consumer/options.rs   batch_wait          batchWait
consumer/options.rs   exactly_once        exactlyOnce
consumer/options.rs   timeout             timeout
consumer/options.rs   dead_letter         deadLetter
consumer/options.rs   retained            retained
consumer/options.rs   retain_as_published retainAsPublished
consumer/options.rs   standbys_listen standbysListen
consumer/options.rs   availability        availability
members.rs            admin               members
members.rs            members             members
members.rs            change              - for operators: `mqraft member` does it
members.rs            transfer            transfer
health.rs             health              health
health.rs             is_ok               ok
presence/observer.rs  start               - for fleets of thousands of small programs, which are not written in these languages
";

/// The files of the library whose functions users call.
fn files() -> impl Iterator<Item = &'static str> {
    let mut files: Vec<&str> = rows().map(|(file, ..)| file).collect();
    files.dedup();
    files.into_iter()
}

fn rows() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    FUNCTIONS.trim().lines().map(|line| {
        let (file, rest) = line.split_once(' ').expect("a file");
        let (function, name) = rest.trim_start().split_once(' ').expect("a name");
        (file, function, name.trim_start())
    })
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

#[test]
fn every_function_is_offered_or_left_out_for_a_reason() {
    let mut listed: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (file, function, _) in rows() {
        listed.entry(file).or_default().push(function);
    }
    for file in files() {
        let folders = ["brokers", "node", "coordination", "admin", ""].into_iter();
        let mut paths =
            folders.map(|folder| root().join("crates/node/src").join(folder).join(file));
        let text = paths
            .find_map(|path| fs::read_to_string(path).ok())
            .expect(file);
        let text = text.split("mod tests {").next().unwrap_or_default();
        let text = text.replace("#[doc(hidden)]\n    pub ", "");
        let public = text.lines().filter_map(|line| {
            let line = line.strip_prefix("    pub ")?;
            let line = line.trim_prefix("async ");
            line.strip_prefix("fn ")?.split(['(', '<']).next()
        });
        let mut public: Vec<&str> = public.collect();
        let mut listed = listed.remove(file).expect("rows");
        for names in [&mut public, &mut listed] {
            names.sort_unstable();
            names.dedup();
        }
        assert_eq!(public, listed, "{file}, and the table in this test");
    }
}

#[test]
fn the_packages_declare_what_they_are_said_to_offer() {
    let types = root().join("packages/node/lib/index.d.ts");
    let types = fs::read_to_string(types).expect("the types");
    let words: Vec<&str> = types.split(|c: char| !c.is_ascii_alphanumeric()).collect();
    for (file, function, name) in rows() {
        assert!(
            name.starts_with("- ") || words.contains(&name),
            "{function} of {file} is to be {name} in index.d.ts"
        );
    }
}

/// What is called otherwise in Python, where there are neither signals of that kind nor emitters of events.
const PYTHON: [(&str, &str); 2] = [("signal", "lost"), ("change", "status")];

#[test]
fn python_has_the_same_names_in_its_own_spelling() {
    let package = root().join("packages/python/python/raft_over_mqtt");
    let files = [
        "_health.py",
        "_kv.py",
        "_message.py",
        "_node.py",
        "_state.py",
        "errors.py",
    ]
    .map(|file| package.join(file));
    let text = files.map(|file| fs::read_to_string(file).expect("a file"));
    let text = text.concat();
    let words: Vec<&str> = text
        .split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .collect();
    for (file, function, name) in rows().filter(|(.., name)| !name.starts_with("- ")) {
        let other = PYTHON.iter().find(|(theirs, _)| *theirs == name);
        let name = match other {
            Some((_, name)) => (*name).to_owned(),
            None if name.starts_with(char::is_uppercase) => name.to_owned(),
            None => snake_case(name),
        };
        assert!(
            words.contains(&name.as_str()),
            "{function} of {file} is to be {name} in Python"
        );
    }
}

fn snake_case(name: &str) -> String {
    let spelled = name.chars().flat_map(|c| {
        let break_before = c.is_ascii_uppercase().then_some('_');
        break_before.into_iter().chain([c.to_ascii_lowercase()])
    });
    spelled.collect()
}
