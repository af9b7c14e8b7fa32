//! Three processes of `examples/counter.rs` count identical pulses exactly, while their leader suffers seeded faults.

use std::process::Command;

use raft_over_mqtt::Client;
use testkit::{
    Broker, Budget, Cable, Process, Rng, logs_of, require_mosquitto, sized, wait_for_answer,
};

use super::faults::Fault;
use super::plant::{DEADLINE, ROUND};
use crate::common::{SOON, mqtt};

const FAULTS: [Fault; 4] = [Fault::Kill, Fault::BrokerRestart, Fault::Freeze, Fault::Cut];

/// Waits until all three vote and the consumer has subscribed, and returns the leader.
async fn leader(client: &Client, processes: &[Process]) -> usize {
    let mut leader = None;
    let is_whole = wait_for_answer(DEADLINE, async || {
        let members = client.members().await.ok();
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

#[test]
fn the_total_is_exact() {
    require_mosquitto!();
    let budget = Budget::start(sized(2, 4));
    let (lanes, seed) = (testkit::lanes(1), testkit::seed());
    std::thread::scope(|scope| {
        for lane in 0..lanes {
            scope.spawn(move || {
                tokio::runtime::Runtime::new()
                    .unwrap()
                    .block_on(count(seed + lane, budget.share(lane, lanes)))
            });
        }
    });
}

async fn count(seed: u64, budget: Budget) {
    let mut broker = Broker::builder()
        .persistence(true)
        .nodelay(true)
        .line("max_queued_messages 1000")
        .start();
    let (port, home, mut rng) = (broker.port(), testkit::temp_dir(), Rng::with_seed(seed));
    let cables = [
        Cable::to(port).await,
        Cable::to(port).await,
        Cable::to(port).await,
    ];
    let start = |machine: usize| {
        let mut command = Command::new(crate::examples::built().join("counter"));
        command
            .args([cables[machine].url(), format!("gw-{machine}")])
            .env("XDG_STATE_HOME", home.path());
        Process::start_with(command, |it| it)
    };
    let mut processes = Vec::from_iter((0..3).map(start));
    let client = Client::connect(mqtt(&broker.url()), "raft", "default", None, SOON)
        .await
        .unwrap();
    let sensor = mqtt(&broker.url()).keep_alive(DEADLINE).messaging();
    let mut faults = 0;
    for (done, fault) in budget.rounds().zip(FAULTS.into_iter().cycle()) {
        let round = done + 1;
        faults = round;
        let (victim, moment) = (leader(&client, &processes).await, rng.u64(1..ROUND));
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
            counted >= round * ROUND
        })
        .await;
        assert!(
            has_all && counted == round * ROUND,
            "seed {seed}, {fault:?} in round {round}: {counted}\n{}",
            logs_of(&processes)
        );
        fault
            .heal(&mut processes[victim], &cables[victim], || start(victim))
            .await;
    }
    leader(&client, &processes).await;
    assert_eq!(total(&client).await, faults * ROUND);
    println!(
        "seed {seed}: {} pulses were counted exactly through {faults} faults",
        faults * ROUND
    );
}
