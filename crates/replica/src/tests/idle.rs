//! Publishes of an idle cluster.

use std::time::Duration;

use raft::{Durable, Options, Settings};

use super::auto::{config, voters};
use super::world::World;
use crate::Config;

const MINUTE: Duration = Duration::from_mins(1);
const NODES: u128 = 30;

/// Publishes of thirty `--auto` nodes in one minute, once their votes are settled.
fn said_in_a_minute(election_timeout: Duration) -> usize {
    let mut world = World::empty();
    for n in 1..=NODES {
        let config = config(&format!("gw-{n:02}"), n);
        let raft = Options {
            election_timeout,
            heartbeat_interval: Options::heartbeat_interval(election_timeout),
            ..config.raft
        };
        let settings = Settings {
            lease_ms: election_timeout.as_millis() as u32,
            ..config.settings
        };
        let config = Config {
            raft,
            settings,
            ..config
        };
        world.start(config, None, Durable::default());
    }
    world.run(3 * MINUTE);
    assert_eq!(voters(&world, "gw-30").len(), 5);
    let said = |world: &World| world.captured.len() + world.statuses.len();
    let before = said(&world);
    world.run(MINUTE);
    said(&world) - before
}

/// Of thirty nodes five vote, and two of these answer a heartbeat: all others are silent. Each voter also
/// measures its round trip now and then.
#[test]
fn thirty_idle_nodes_say_hardly_more_than_three() {
    for timeout in testsize::sample(1, [40, 8, 1]) {
        let timeout = Duration::from_secs(timeout);
        let heartbeats = MINUTE.as_secs_f64() / Options::heartbeat_interval(timeout).as_secs_f64();
        let said = said_in_a_minute(timeout);
        println!("election timeout {timeout:?}: {said} publishes in a minute");
        assert!(
            said > 0 && said as f64 <= 3.0 * heartbeats.ceil() + 10.0,
            "{said} with {timeout:?}"
        );
    }
}
