//! A cluster's needs against a service's limits: what fits, what has to change, and to what.

use std::time::Duration;

use doctor::Severity;
use serde_json::json;

use super::limits::{Limit, Retained, Service};
use super::needs::Needs;
use crate::commands::doctor::verdict::{Verdict, said};

/// The least packet that a cluster works with.
const SMALLEST_PACKET: u64 = 4 << 10;

/// Nodes put no more topic filters into one SUBSCRIBE.
const FILTERS_AT_ONCE: usize = 8;

/// What makes a node's own subscriptions fewer.
const OWN_FILTERS: &str = "leave out --homeassistant-prefix or --legacy-prefix";

/// The largest value of a key.
const LARGEST_VALUE: u64 = 64 << 10;

/// The keep alive that nodes promise, in seconds.
const KEEP_ALIVE: u64 = 5;

/// Writes a second, one after the other, below which a limit is worth a word.
const SLOW: f64 = 20.0;

const SECONDS_A_MONTH: f64 = 30.0 * 24.0 * 3600.0;

/// Checks this cluster against all limits of this service.
pub(super) fn check(service: &Service, needs: &Needs) -> Vec<Verdict> {
    let one_by_one = [
        tls(service, needs),
        topics(service, needs),
        levels(service, needs),
        filters_at_once(service, needs),
        subscriptions(service, needs),
        client_id(service, needs),
        packets(service),
        rate(service, needs),
        keep_alive(service),
        retained(service, needs),
        wills(service),
        mirror(service, needs),
    ];
    let mut verdicts: Vec<Verdict> = one_by_one.into_iter().flatten().collect();
    for (note, source) in service.notes {
        let note = said("service", *note).rated(Severity::Advice);
        verdicts.push(note.from(source));
    }
    verdicts.extend(cost(service, needs));
    verdicts.extend(not_found(service));
    verdicts
}

fn tls(service: &Service, needs: &Needs) -> Option<Verdict> {
    let source = service.tls_only?;
    let said = match needs.tls {
        Some(false) => {
            let finding = "the service accepts only TLS";
            said("tls", finding)
                .rated(Severity::Fault)
                .or("--broker mqtts://HOST:8883")
        }
        _ => said("tls", "with TLS: --broker mqtts://HOST:8883"),
    };
    Some(said.from(source))
}

/// Compares a need with a limit. `too_much` gives finding and remedy, from the limit and the excess.
fn bounded(
    check: &'static str,
    limit: Option<Limit>,
    (needed, fits): (usize, String),
    too_much: impl FnOnce(u64, u64) -> (String, String),
) -> Option<Verdict> {
    let Limit { value, source } = limit?;
    let said = match excess(needed, value) {
        0 => said(check, format!("{fits}, of {value}")),
        beyond => {
            let (finding, remedy) = too_much(value, beyond);
            said(check, finding).rated(Severity::Fault).or(remedy)
        }
    };
    let data = json!({ "needs": needed, "allows": value });
    Some(said.from(source).with(data))
}

fn topics(service: &Service, needs: &Needs) -> Option<Verdict> {
    let (longest, bytes) = (&needs.longest_topic, needs.longest_topic.len());
    let need = (bytes, format!("topics have up to {bytes} bytes"));
    bounded("topic-length", service.topic_bytes, need, |most, beyond| {
        let finding = format!("topics may have {most} bytes; {longest} has {bytes}");
        let names = "--prefix, --cluster or the longest node name, which is in the topic twice";
        (finding, format!("{beyond} bytes less in {names}"))
    })
}

fn levels(service: &Service, needs: &Needs) -> Option<Verdict> {
    let (longest, levels) = (&needs.longest_topic, needs.longest_topic.split('/').count());
    let (limit, fits) = (
        service.topic_levels,
        format!("topics have up to {levels} levels"),
    );
    bounded("topic-levels", limit, (levels, fits), |most, beyond| {
        let remedy = format!("use a --prefix with {beyond} fewer levels");
        let finding = format!("topics may have {most} levels; {longest} has {levels}");
        (finding, remedy)
    })
}

fn filters_at_once(service: &Service, needs: &Needs) -> Option<Verdict> {
    let needed = needs.subscriptions.min(FILTERS_AT_ONCE);
    let what = format!("{needed} topic filters in one SUBSCRIBE packet");
    counted(
        "subscribe",
        service.filters_at_once,
        needed,
        what,
        OWN_FILTERS,
    )
}

fn subscriptions(service: &Service, needs: &Needs) -> Option<Verdict> {
    let limit = service.subscriptions?;
    let needed = needs.subscriptions + needs.shared_subscriptions;
    let what = format!("{needed} subscriptions of one node");
    if excess(needs.subscriptions, limit.value) > 0 {
        return counted("subscriptions", Some(limit), needed, what, OWN_FILTERS);
    }
    let remedy = "the cluster works, but not --requests or --mirror: leave out --one-session";
    let said = counted("subscriptions", Some(limit), needed, what, remedy)?;
    let severity = said.severity.min(Severity::Warning);
    Some(said.rated(severity))
}

fn counted(
    check: &'static str,
    limit: Option<Limit>,
    needed: usize,
    what: String,
    remedy: &str,
) -> Option<Verdict> {
    bounded(check, limit, (needed, what.clone()), |most, _| {
        (format!("{what}; {most} are allowed"), remedy.to_owned())
    })
}

fn client_id(service: &Service, needs: &Needs) -> Option<Verdict> {
    let (limit, bytes) = (service.client_id_bytes, needs.client_id_bytes);
    let need = (bytes, format!("client ids have up to {bytes} bytes"));
    bounded("client-id", limit, need, |most, beyond| {
        let finding = format!("client ids may have {most} bytes; these have up to {bytes}");
        (finding, format!("shorten --client-id by {beyond} bytes"))
    })
}

fn packets(service: &Service) -> Option<Verdict> {
    let Limit { value, source } = service.payload?;
    let said = if value < SMALLEST_PACKET {
        said(
            "payload",
            format!("messages may have {value} bytes; a cluster needs {SMALLEST_PACKET}"),
        )
        .rated(Severity::Fault)
    } else {
        let finding = format!("messages may have {value} bytes: nodes split larger messages");
        said("payload", finding)
    };
    let data = json!({ "needs": SMALLEST_PACKET, "allows": value });
    Some(said.from(source).with(data))
}

/// Messages beyond the rate are dropped, and have to be sent again.
fn rate(service: &Service, needs: &Needs) -> Option<Verdict> {
    let source = service
        .sent_per_second
        .or(service.received_per_second)?
        .source;
    let unlimited = |limit: Option<Limit>| {
        let value = limit.and_then(|limit| u32::try_from(limit.value).ok());
        value.map_or(f64::INFINITY, f64::from)
    };
    let sent = unlimited(service.sent_per_second);
    let received = unlimited(service.received_per_second);
    let others = needs.others();
    // An append and the notice that it is committed go out, an acknowledgement of each other node comes.
    let (idle_out, idle_in) = (needs.sent_idle(), needs.received_idle());
    let writes = ((sent - idle_out) / 2.0).min((received - idle_in) / others.max(1.0));
    let idle = format!(
        "nodes at rest send up to {} messages a second each and the leader is sent {}",
        number(idle_out),
        number(idle_in)
    );
    let allowed = match (sent.is_finite(), received.is_finite()) {
        (true, true) => format!("{sent} and {received} are allowed"),
        (true, false) => format!("{sent} are allowed"),
        _ => format!("{received} may come"),
    };
    // Half of the rate is for writes.
    let interval = (2.0 / sent).max(2.0 * needs.answers() / received);
    let interval = Duration::from_millis(((interval * 20.0).ceil() * 50.0) as u64);
    let slower = format!(
        "--heartbeat-interval {}ms --election-timeout {}ms, on every voter",
        interval.as_millis(),
        4 * interval.as_millis()
    );
    let said = if writes <= 0.0 {
        said("rate", format!("{idle}; {allowed}"))
            .rated(Severity::Fault)
            .or(slower)
    } else {
        let finding = format!(
            "{idle}; {allowed}: that leaves room for about {} writes a second, one after the other",
            number(writes)
        );
        let severity = match writes {
            _ if writes < 1.0 => Severity::Warning,
            _ if writes < SLOW => Severity::Advice,
            _ => Severity::Fine,
        };
        let said = said("rate", finding).rated(severity);
        match interval > needs.heartbeat_interval && severity > Severity::Fine {
            true => said.or(slower),
            false => said,
        }
    };
    let finite = |rate: f64| rate.is_finite().then_some(rate);
    let data = json!({
        "sent_idle": idle_out, "received_idle": idle_in,
        "allows_sent": finite(sent), "allows_received": finite(received), "writes": writes,
    });
    Some(said.from(source).with(data))
}

fn keep_alive(service: &Service) -> Option<Verdict> {
    let Limit { value, source } = service.shortest_keep_alive?;
    let data = json!({ "needs": KEEP_ALIVE, "allows": value });
    let said = match value > KEEP_ALIVE {
        false => said("keep-alive", format!("a keep alive of {KEEP_ALIVE} s")),
        true => said("keep-alive", format!(
                "the shortest keep alive is {value} s: the will of a node that falls silent comes after {} s",
                value * 3 / 2
            )).rated(Severity::Advice)
        .or("nothing has to change: until then --election-timeout decides"),
    };
    Some(said.from(source).with(data))
}

fn retained(service: &Service, needs: &Needs) -> Option<Verdict> {
    let (retained, source) = service.retained?;
    let said = match retained {
        Retained::Kept => {
            let finding = "retained messages are kept";
            said("retain", finding)
        }
        Retained::WithoutWildcards => {
            let finding = "retained messages reach only subscriptions without wildcards";
            let remedy = format!(
                "a cluster works with this; other clients subscribe to exact topics, such as {}/leader",
                needs.root
            );
            said("retain", finding).rated(Severity::Advice).or(remedy)
        }
    };
    Some(said.from(source))
}

fn wills(service: &Service) -> Option<Verdict> {
    let source = service.wills?;
    let finding = "wills are published";
    Some(said("will", finding).from(source))
}

/// A mirrored key is a topic, and its value a retained message.
fn mirror(service: &Service, needs: &Needs) -> Option<Verdict> {
    if needs.mirrored.is_empty() {
        return None;
    }
    let root = format!("{}/kv/", needs.root);
    let bytes = service.topic_bytes.map(|limit| left(limit, root.len()));
    let levels = service.topic_levels;
    let levels = levels.map(|limit| left(limit, root.matches('/').count()));
    let value = service
        .retained_payload
        .filter(|limit| limit.value < LARGEST_VALUE);
    let limits: Vec<String> = [
        bytes.map(|bytes| format!("keys of up to {bytes} bytes")),
        levels.map(|levels| format!("keys of up to {levels} levels")),
        value.map(|limit| format!("values of up to {} bytes", limit.value)),
    ]
    .into_iter()
    .flatten()
    .collect();
    if limits.is_empty() {
        return None;
    }
    let fits = |prefix: &String| {
        let (length, depth) = (prefix.len(), prefix.split('/').count());
        bytes.is_none_or(|bytes| excess(length, bytes) == 0)
            && levels.is_none_or(|levels| excess(depth, levels) == 0)
    };
    let limits = format!("the mirror can publish {}", limits.join(", "));
    let mut said = match needs.mirrored.iter().find(|prefix| !fits(prefix)) {
        None => said("mirror", limits).rated(Severity::Advice),
        Some(prefix) => {
            let remedy = format!("give --mirror a shorter prefix than {prefix}");
            said("mirror", limits).rated(Severity::Warning).or(remedy)
        }
    };
    for limit in [service.topic_bytes, service.topic_levels, value]
        .into_iter()
        .flatten()
    {
        said = said.from(limit.source);
    }
    Some(said)
}

/// The cost on a service that charges by the message.
fn cost(service: &Service, needs: &Needs) -> Option<Verdict> {
    let price = service.price?;
    let month = needs.messages_idle() * SECONDS_A_MONTH;
    let dollars = month / 1e6 * price.dollars_per_million;
    let write = needs.messages_per_write();
    let finding = format!(
        "{} nodes at rest take about {} million messages a month, {} dollars; a thousand writes {} cents",
        needs.nodes,
        number(month / 1e6),
        number(dollars),
        number(write * 1e3 / 1e6 * price.dollars_per_million * 100.0)
    );
    let remedy = format!(
        "half as many heartbeats cost half: --heartbeat-interval {}ms --election-timeout {}ms",
        2 * needs.heartbeat_interval.as_millis(),
        2 * needs.election_timeout.as_millis()
    );
    let said = said("cost", finding).rated(Severity::Advice).or(remedy);
    let data = json!({
        "messages_a_month": month.round(), "dollars_a_month": (dollars * 100.0).round() / 100.0,
        "messages_a_write": write,
    });
    Some(said.from(price.source).from(price.metering).with(data))
}

/// Limits that no page was found for: to be asked of the service, or tried.
fn not_found(service: &Service) -> Option<Verdict> {
    let known = [
        ("message size", service.payload.is_some()),
        ("topic length", service.topic_bytes.is_some()),
        ("topic levels", service.topic_levels.is_some()),
        ("subscriptions", service.subscriptions.is_some()),
        ("client id length", service.client_id_bytes.is_some()),
        ("messages a second", service.sent_per_second.is_some()),
        ("wills", service.wills.is_some()),
        ("price of a message", service.price.is_some()),
    ];
    let unknown = known.iter().filter(|(_, known)| !known);
    let unknown: Vec<&str> = unknown.map(|(what, _)| *what).collect();
    if unknown.is_empty() {
        return None;
    }
    let finding = format!("no published limit was found for: {}", unknown.join(", "));
    let remedy = "mqraft doctor without --service tries the broker itself";
    let said = said("not-found", finding)
        .rated(Severity::Advice)
        .or(remedy);
    Some(said.with(json!({ "limits": unknown })))
}

/// By how much it is too much.
fn excess(needed: usize, allowed: u64) -> u64 {
    u64::try_from(needed)
        .unwrap_or(u64::MAX)
        .saturating_sub(allowed)
}

fn left(limit: Limit, taken: usize) -> u64 {
    let taken = u64::try_from(taken).unwrap_or(u64::MAX);
    limit.value.saturating_sub(taken)
}

/// To two digits, and whole above ten.
fn number(value: f64) -> String {
    match value {
        _ if value >= 9.95 => format!("{value:.0}"),
        _ if value >= 0.995 => format!("{:.1}", value).trim_end_matches(".0").to_owned(),
        _ => format!("{value:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use daemon::settings::{Layer, Span};

    use super::super::limits::{
        AWS_IOT, AZURE_EVENT_GRID, EMQX_DEDICATED, EMQX_SERVERLESS, HIVEMQ_CLOUD,
    };
    use super::*;

    const ALL: [&Service; 5] = [
        &AWS_IOT,
        &AZURE_EVENT_GRID,
        &EMQX_DEDICATED,
        &EMQX_SERVERLESS,
        &HIVEMQ_CLOUD,
    ];

    fn of(layer: Layer) -> Needs {
        Needs::of(layer).expect("names that can stand in a topic")
    }

    fn voters(names: &[&str]) -> Layer {
        Layer {
            voters: Some(names.iter().map(|name| (*name).to_owned()).collect()),
            ..Layer::default()
        }
    }

    fn faults(service: &Service, needs: &Needs) -> Vec<&'static str> {
        let verdicts = check(service, needs);
        let faults = verdicts
            .iter()
            .filter(|said| said.severity == Severity::Fault);
        faults.map(|said| said.check).collect()
    }

    #[test]
    fn the_usual_settings_fit_everywhere() {
        for service in ALL {
            for layer in [Layer::default(), voters(&["gw-1", "gw-2", "gw-3"])] {
                let needs = of(layer);
                assert_eq!(needs.nodes, 3);
                assert!(faults(service, &needs).is_empty(), "{}", service.name);
            }
        }
    }

    #[test]
    fn settings_with_which_a_cluster_works_are_no_fault() {
        let everything =
            "auto = true\n[requests]\nenabled = true\n[mirror]\nprefixes = ['a/']\n[homeassistant]";
        let table = [
            everything.to_owned(),
            format!("one-session = true\n{everything}"),
            format!("client-id = '{}'", "c".repeat(128)),
            "broker = ['mqtt://10.0.0.1', 'MQTTS://cloud.example']".to_owned(),
            "[mirror]\nprefixes = ['a/b/c/d/e/f/g/h/i/j/k/l/m/n/']".to_owned(),
        ];
        for settings in table {
            let needs = of(Layer::from_toml(&settings).expect("settings"));
            for service in ALL {
                assert_eq!(
                    faults(service, &needs),
                    [""; 0],
                    "{}: {settings}",
                    service.name
                );
            }
        }
        let too_many =
            Layer::from_toml("[homeassistant]\n[legacy]\nprefix = 'p'").expect("settings");
        assert_eq!(faults(&EMQX_SERVERLESS, &of(too_many)), ["subscriptions"]);
    }

    #[test]
    fn each_number_has_the_page_on_which_it_stands() {
        let mirrored = Layer {
            mirror: Some(vec!["door/".to_owned()]),
            ..Layer::default()
        };
        let needs = of(mirrored);
        for service in ALL {
            for said in check(service, &needs) {
                let found = said.check != "not-found";
                assert_eq!(!said.sources.is_empty(), found, "{said:?}");
                assert!(
                    said.sources
                        .iter()
                        .all(|source| source.url.starts_with("https://"))
                );
            }
        }
    }

    /// A setting that does not fit is named, and the advised value fits.
    #[test]
    fn what_has_to_change_is_said_with_how_much() {
        let long = "a".repeat(64);
        let deep = Layer {
            prefix: Some(format!("{}/{}", "p".repeat(50), "q".repeat(49))),
            cluster: Some("c".repeat(40)),
            ..voters(&[&long])
        };
        let needs = of(deep);
        assert_eq!(needs.longest_topic.len(), 100 + 1 + 40 + 6 + 64 + 1 + 64);
        let said = topics(&AWS_IOT, &needs).expect("a limit");
        assert_eq!(said.severity, Severity::Fault);
        let remedy = said.remedy.expect("a remedy");
        assert!(remedy.starts_with("20 bytes less"), "{remedy}");
        let shorter = Layer {
            prefix: Some(format!("{}/{}", "p".repeat(50), "q".repeat(29))),
            cluster: Some("c".repeat(40)),
            ..voters(&[&long])
        };
        assert!(faults(&AWS_IOT, &of(shorter)).is_empty());
    }

    /// The slower heartbeats that are advised fit, for any number of nodes.
    #[test]
    fn heartbeats_beyond_the_rate_are_slowed_down_enough() {
        for service in [&AWS_IOT, &AZURE_EVENT_GRID, &EMQX_SERVERLESS] {
            for nodes in [3, 7, 30] {
                let with = |interval: Duration| {
                    let span = |time| Some(Span(time));
                    of(Layer {
                        expect: Some(nodes),
                        heartbeat_interval: span(interval),
                        election_timeout: span(4 * interval),
                        ..Layer::default()
                    })
                };
                let hurried = with(Duration::from_millis(9));
                let said = rate(service, &hurried).expect("a limit");
                assert_eq!(said.severity, Severity::Fault, "{said:?}");
                let remedy = said.remedy.expect("a remedy");
                let advised = remedy.trim_start_matches("--heartbeat-interval ");
                let advised = advised.split("ms").next().and_then(|ms| ms.parse().ok());
                let slower = with(Duration::from_millis(advised.expect("a time")));
                let said = rate(service, &slower).expect("a limit");
                assert!(said.severity < Severity::Fault, "{remedy}: {said:?}");
            }
        }
    }

    /// As counted at a broker: 12.5 messages a second of three nodes at rest with heartbeats each 400 ms,
    /// and 11 of a write that a client asks for.
    #[test]
    fn what_is_paid_is_what_a_broker_counts() {
        let needs = of(voters(&["gw-1", "gw-2", "gw-3"]));
        assert_eq!(needs.messages_idle(), 12.5);
        assert_eq!(needs.messages_per_write(), 11.0);
        let said = cost(&AWS_IOT, &needs).expect("a price");
        assert_eq!(said.data["dollars_a_month"], 32.4);
        assert!(cost(&HIVEMQ_CLOUD, &needs).is_none());
    }
}
