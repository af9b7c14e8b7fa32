//! Home Assistant with a large database, which Litestream replicates to an S3 server on machine 0.

use std::fs;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::Value;
use testkit::{Text, number_from_env};

use super::litestream::{self, DIR, await_recorded, s3_server, sql};
use super::site::{Site, installed, poll_for};

const ADDRESS: &str = "192.0.2.9";
/// The recipe's `check-start`.
const START: Duration = Duration::from_mins(15);

/// Without `default_config`, which would search the network for devices.
const CONFIGURATION: &str = "history:\nscene: !include scenes.yaml\n";

/// A user who has logged in. The login is valid wherever `.storage` has arrived.
struct User {
    token: String,
    /// The states of `sensor.meter` so far are 1 to this.
    readings: usize,
}

impl User {
    /// Sets up a home on a single machine, in the directory of gw-1.
    fn onboard(site: &Site) -> User {
        let dir = site.path(1, DIR);
        fs::write(dir.join("configuration.yaml"), CONFIGURATION).expect("a file");
        fs::write(dir.join("scenes.yaml"), "[]").expect("a file");
        let hass = installed().join("home-assistant/bin/hass");
        let mut hass = site.spawn(
            0,
            &format!("'{}' --skip-pip --config gw-1/{DIR}", hass.display()),
        );
        let (curl, client) = ("curl -fsS http://127.0.0.1:8123", "http://127.0.0.1:8123/");
        let is_up = poll_for(START, || {
            hass.has_ended() || site.run(0, &format!("{curl}/api/onboarding")).is_ok()
        });
        assert!(is_up && !hass.has_ended(), "{}", hass.log());
        let ask = |request: String, field: &str| {
            let answer: Value =
                serde_json::from_str(&site.must(0, &format!("{curl}{request}"))).expect("JSON");
            answer[field].as_str().expect(field).to_owned()
        };
        let user = format!(
            r#"{{"name":"Ann","username":"ann","password":"a long secret","language":"en","client_id":"{client}"}}"#
        );
        let code = ask(format!("/api/onboarding/users -d '{user}'"), "auth_code");
        let token = ask(
            format!(
                "/auth/token -d 'grant_type=authorization_code&code={code}&client_id={client}'"
            ),
            "access_token",
        );
        let state = || ask(format!("/api/config --oauth2-bearer {token}"), "state");
        assert!(poll_for(START, || state() == "RUNNING"), "{}", hass.log());
        hass.signal(Signal::TERM);
        assert!(poll_for(START, || hass.has_ended()), "{}", hass.log());
        User { token, readings: 0 }
    }

    fn ask(&self, site: &Site, request: &str) -> Result<Value, String> {
        let line = format!(
            "curl -fsS --connect-timeout 1 -m 30 --oauth2-bearer {} http://{ADDRESS}:8123/api/{request}",
            self.token
        );
        Ok(serde_json::from_str(&site.run(0, &line)?).expect("JSON"))
    }

    #[track_caller]
    fn await_running_on(&self, site: &Site, machine: usize) {
        let runs = |config: Value| config["state"] == "RUNNING" && config["recovery_mode"] == false;
        assert!(poll_for(START, || self.ask(site, "config").is_ok_and(runs)));
        site.await_healthy_on(machine);
    }

    /// Adds a reading to the database, and a scene to the configuration.
    fn change(&mut self, site: &Site) {
        self.readings += 1;
        let number = self.readings;
        for request in [
            format!(
                r#"config/scene/config/{number} -d '{{"name":"scene {number}","entities":{{}}}}'"#
            ),
            format!(r#"states/sensor.meter -d '{{"state":"{number}"}}'"#),
        ] {
            self.ask(site, &request).expect("an answer");
        }
    }

    fn history(&self, site: &Site) -> Vec<usize> {
        let history = self
            .ask(site, "history/period?filter_entity_id=sensor.meter")
            .expect("a history");
        let states = history[0].as_array().into_iter().flatten();
        states
            .filter_map(|state| state["state"].as_str()?.parse().ok())
            .collect()
    }

    #[track_caller]
    fn assert_finds_all_changes(&self, site: &Site) {
        assert_eq!(self.history(site), Vec::from_iter(1..=self.readings));
        for number in 1..=self.readings {
            self.ask(site, &format!("states/scene.scene_{number}"))
                .expect("the scene");
        }
    }
}

/// Adds states with attributes of their own to Home Assistant's tables, up to this size.
fn fill(site: &Site, megabytes: u64) {
    const STATES: &str = "
        pragma cache_size = -200000;
        insert or ignore into states_meta values (9999, 'sensor.old');
        insert into state_attributes (shared_attrs)
            select json_object('reading', hex(randomblob(100)), 'note', hex(zeroblob(300))) from generate_series(1, 20000);
        insert into states (metadata_id, state, last_updated_ts, attributes_id)
            select 9999, value, unixepoch() - 86400, (select max(attributes_id) from state_attributes) - 20000 + value
            from generate_series(1, 20000)";
    let database = site.path(1, DIR).join("home-assistant_v2.db");
    while fs::metadata(&database).expect("a database").len() < megabytes * 1_000_000 {
        sql(site, 1, STATES);
    }
}

/// Waits until a standby could restore all that the database has now.
fn await_replicated(site: &Site, machine: usize) {
    await_recorded(site, machine);
    let newest = site.must(
        0,
        &format!("ls gw-{machine}/{DIR}.litestream/meta/ltx/0 | grep 'ltx$' | tail -1"),
    );
    assert!(poll_for(START, || site
        .run(0, &format!("ls -d s3/litestream/home-assistant/*/{newest}"))
        .is_ok()));
}

/// `MQRAFT_RECORDER_MB` is the size of the database.
#[test]
#[ignore = "needs MQRAFT_RECIPES"]
fn logins_scenes_and_history_follow_home_assistant_through_a_move_a_crash_and_back() {
    const OLD_STATES: &str = "select count(*), total(state) from states where metadata_id = 9999";
    let mut site = litestream::site();
    site.configure("uv.toml", "offline = true");
    let _server = s3_server(&site);
    let mut user = User::onboard(&site);
    fill(&site, number_from_env("MQRAFT_RECORDER_MB", 500));
    let old_states = sql(&site, 1, OLD_STATES);
    site.power_on();
    user.await_running_on(&site, 1);

    for (event, from, to) in [("move", 1, 2), ("crash", 2, 1), ("way back", 1, 2)] {
        user.change(&site);
        assert!(poll_for(START, || user.history(&site).len() == user.readings));
        await_replicated(&site, from);
        assert_eq!(site.boot(), from);
        let begun = Instant::now();
        if event == "crash" {
            site.power_off(from);
        } else {
            // The recorder commits this only as it stops.
            user.change(&site);
            let order = "mqraft service move home-assistant --wait 15m";
            site.must(0, &format!("{order} --to gw-{to}; {order} --clear"));
        }
        user.await_running_on(&site, to);
        println!("{event}: Home Assistant runs after {:.0?}", begun.elapsed());
        let log = site.nodes[&to].log();
        log.lines()
            .filter(|line| line.starts_with("with_litestream"))
            .for_each(|line| println!("  gw-{to} {line}"));
        user.assert_finds_all_changes(&site);
        assert_eq!(sql(&site, to, OLD_STATES), old_states);
    }
    assert_eq!(sql(&site, 2, "pragma integrity_check"), "ok");
    site.must(0, "mqraft service files home-assistant")
        .assert_lacks("_v2.db");
    // `du` fails if MinIO or Litestream deletes a file while it runs.
    let report = "du -sm s3 gw-?/lib/mqraft-services/* || true; mqraft service list";
    println!("{}", site.must(0, report));
}
