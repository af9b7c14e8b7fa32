//! Three processes of `examples/counter.rs` count identical pulses exactly, while their leader suffers seeded faults.

use std::cell::Cell;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use raft_over_mqtt::Client;
use raft_over_mqtt::config::Version;
use testkit::{
    Budget, Cable, Process, Rng, SlowPath, logs_of, require_mosquitto, sized, wait_for_answer,
};

use super::faults::{Fault, anonymous_mosquitto};
use super::plant::{DEADLINE, ROUND};
use crate::common::{SOON, mqtt};

const FAULTS: [Fault; 4] = [Fault::Kill, Fault::BrokerRestart, Fault::Freeze, Fault::Cut];

/// The default size of a batch.
const BATCH: u64 = 100;

/// The CONNACK of a broker that speaks only MQTT 3.1.1.
const UNSUPPORTED_VERSION: &[u8] = &[0x20, 2, 0, 1];

/// Waits until all three vote and the consumer has subscribed, and returns the leader.
async fn leader(client: &Client, processes: &[Process]) -> usize {
    let mut leader = None;
    let is_whole = wait_for_answer(DEADLINE, async || {
        let members = client.admin().members().await.ok();
        let members = members.filter(|it| {
            it.members
                .iter()
                .filter(|it| it.voter && it.heard && it.caught_up)
                .count()
                == 3
        });
        leader = members.map(|it| it.leader["gw-".len()..].parse().unwrap());
        leader.is_some() && matches!(client.kv().get("_/consumer/counter").await, Ok(Some(_)))
    });
    assert!(is_whole.await, "{}", logs_of(processes));
    leader.unwrap()
}

async fn total(client: &Client) -> u64 {
    client
        .kv()
        .get_str("total")
        .await
        .ok()
        .flatten()
        .map_or(0, |it| it.parse().unwrap())
}

/// Returns the total once it has not changed for two seconds.
async fn final_total(client: &Client) -> u64 {
    let mut last = (0, Instant::now());
    let is_idle = wait_for_answer(DEADLINE, async || {
        let now = total(client).await;
        if now != last.0 {
            last = (now, Instant::now());
        }
        last.1.elapsed() > Duration::from_secs(2)
    });
    assert!(is_idle.await);
    total(client).await
}

#[test]
fn the_total_is_exact() {
    count_in_lanes(Version::V5, None);
}

#[test]
#[ignore = "part of the campaign"]
fn the_total_is_exact_with_mqtt_311() {
    count_in_lanes(Version::V311, None);
}

/// With an `older` counter, all nodes begin as that program, and two are upgraded after the second round.
pub(crate) fn count_in_lanes(version: Version, older: Option<&Path>) {
    require_mosquitto!();
    let budget = Budget::start(sized(2, 4));
    let (lanes, seed) = (testkit::lanes(1), testkit::seed());
    std::thread::scope(|scope| {
        for lane in 0..lanes {
            scope.spawn(move || {
                tokio::runtime::Runtime::new().unwrap().block_on(count(
                    version,
                    older,
                    seed + lane,
                    budget.share(lane, lanes),
                ))
            });
        }
    });
}

async fn count(version: Version, older: Option<&Path>, seed: u64, budget: Budget) {
    let mut broker = anonymous_mosquitto();
    // The example has no setting for the version, so a relay refuses MQTT 5.
    let is_v5_connect =
        |packet: &[u8]| packet[0] == 0x10 && packet.windows(5).any(|it| it == b"MQTT\x05");
    let relay = SlowPath::hanging_up_at(broker.port(), is_v5_connect, UNSUPPORTED_VERSION);
    let port = match version {
        Version::V311 => relay.port(),
        _ => broker.port(),
    };
    let (home, mut rng) = (testkit::temp_dir(), Rng::with_seed(seed));
    let cables = [
        Cable::to(port).await,
        Cable::to(port).await,
        Cable::to(port).await,
    ];
    let (current, upgraded) = (crate::examples::built().join("counter"), Cell::new(0));
    let start = |machine: usize| {
        let older = older.filter(|_| machine >= upgraded.get());
        let mut command = Command::new(older.unwrap_or(&current));
        command
            .args([
                cables[machine].url(),
                format!("gw-{machine}"),
                "default".to_owned(),
            ])
            .env("XDG_STATE_HOME", home.path());
        Process::start_with(command, |it| it)
    };
    let mut processes = Vec::from_iter((0..3).map(start));
    let client = Client::connect(mqtt(&broker.url()), "raft", "default", None, SOON)
        .await
        .unwrap();
    let sensor = mqtt(&broker.url()).keep_alive(DEADLINE).messaging();
    let (mut faults, mut expected, mut led) = (0, 0, [0; 3]);
    for (done, fault) in budget.rounds().zip(FAULTS.into_iter().cycle()) {
        let round = done + 1;
        faults = round;
        while older.is_some() && round > 2 && upgraded.get() < 2 {
            let machine = upgraded.replace(upgraded.get() + 1);
            processes[machine].kill();
            processes[machine] = start(machine);
        }
        let (victim, moment) = (leader(&client, &processes).await, rng.u64(1..ROUND));
        led[victim] += u64::from(round > 2);
        let warnings = |processes: &[Process]| {
            let each = processes
                .iter()
                .map(|it| it.log().matches("counted twice").count());
            each.sum::<usize>()
        };
        let warned_before = warnings(&processes);
        expected += ROUND;
        for pulse in 0..ROUND {
            if pulse == moment {
                let restart_broker = || {
                    broker.terminate();
                    broker.restart();
                };
                fault
                    .strike(&mut processes[victim], &cables[victim], restart_broker)
                    .await;
            }
            sensor.publish("in", "1").await.unwrap();
        }
        let mut counted = 0;
        let has_all = wait_for_answer(DEADLINE, async || {
            counted = total(&client).await;
            counted >= expected
        })
        .await;
        // The SQLite plugin loses its DUP flags in a restart, so one batch may count again, with a warning.
        if testkit::persistence_plugin().is_some() && warnings(&processes) > warned_before {
            counted = final_total(&client).await;
            assert!(
                (expected..=expected + BATCH).contains(&counted),
                "seed {seed}: {counted} for {expected}"
            );
            expected = counted;
        }
        assert!(
            has_all && counted == expected,
            "seed {seed}, {fault:?} in round {round}: {counted}\n{}",
            logs_of(&processes)
        );
        fault
            .heal(&mut processes[victim], &cables[victim], || start(victim))
            .await;
    }
    leader(&client, &processes).await;
    assert_eq!(total(&client).await, expected);
    println!(
        "seed {seed}: {} pulses were counted as {expected} through {faults} faults; the nodes led {led:?} times",
        faults * ROUND
    );
}
