//! Mosquitto behind one address, with its retained messages.

use std::time::{Duration, Instant};

use testkit::number_from_env;

use super::site::{Site, other};

pub(crate) const ADDRESSES: [&str; 2] = ["192.0.2.7", "2001:db8::7"];
const LOGIN: &str = "-u device -P secret";

pub(crate) fn site(broker_machines: &'static [usize]) -> Site {
    let site = Site::new("mosquitto", &["mosquitto.conf"], broker_machines);
    // On one machine only: they follow the service.
    let dir = "gw-1/lib/mqraft-services/mosquitto";
    site.must(
        0,
        &format!("mkdir {dir}; mosquitto_passwd -c -b {dir}/passwords device secret"),
    );
    site
}

pub(crate) fn retain(site: &Site, word: &str) {
    let [address, _] = ADDRESSES;
    site.must(
        0,
        &format!("mosquitto_pub -h {address} {LOGIN} -q 1 -r -t plant/{word} -m {word}"),
    );
}

pub(crate) fn has_retained(site: &Site, address: &str, word: &str) -> bool {
    let line = format!("timeout -s KILL 1 mosquitto_sub -h {address} {LOGIN} -t plant/{word} -C 1");
    site.run(0, &line).is_ok_and(|found| found == word)
}

/// `MQRAFT_POWER_LOSSES` says how many rounds. In every second one the machine also leads the cluster.
#[test]
#[ignore = "needs MQRAFT_RECIPES"]
fn a_client_has_its_retained_messages_within_four_seconds_of_a_power_loss() {
    let mut site = site(&[]);
    let first = site.boot();
    retain(&site, "moved");
    site.move_to(other(first));
    let client = site.python("subscriber.py", ADDRESSES[0]);
    client.expect_soon(|| client.stdout().contains("moved"));

    let (mut words, mut spans) = (vec!["moved".to_owned()], Vec::new());
    for round in 0..number_from_env("MQRAFT_POWER_LOSSES", 10) {
        let active = site.boot();
        let leader = if round % 2 == 0 {
            active
        } else {
            other(active)
        };
        site.must(0, &format!("mqraft transfer gw-{leader}"));
        let (word, published) = (format!("round-{round:03}"), Instant::now());
        retain(&site, &word);
        site.await_copied("mosquitto.db", &word);
        let copied = published.elapsed();
        words.push(word);

        let (before, lost) = (client.stdout().len(), Instant::now());
        site.power_off(active);
        client.expect_soon(|| {
            let since = client.stdout().split_off(before);
            words.iter().all(|word| since.contains(word))
        });
        let span = lost.elapsed();
        println!(
            "copied after {copied:.2?}; gw-{active} lost power while gw-{leader} led; all messages after {span:.2?}"
        );
        spans.push(span);
    }
    spans.sort();
    let [median, longest] = [spans.len() / 2, spans.len() - 1].map(|at| spans[at]);
    println!(
        "{} power losses: median {median:.2?}, longest {longest:.2?}",
        spans.len()
    );
    assert!(longest <= Duration::from_secs(4));
}
