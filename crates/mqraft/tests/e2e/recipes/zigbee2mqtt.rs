//! Zigbee2MQTT with a stand-in for a coordinator on TCP.

use std::fs;

use testkit::Text;

use super::site::{BROKER, DEVICE, RECIPES, Site, poll};

/// The device of `coordinator.py`.
const LAMP: &str = "0x00158d0000000002";

fn request(site: &Site, what: &str, json: &str) -> bool {
    let topics =
        format!("-t zigbee2mqtt/bridge/request/{what} -e zigbee2mqtt/bridge/response/{what}");
    let answer = site.run(
        0,
        &format!("mosquitto_rr -h {BROKER} -W 20 {topics} -m '{json}'"),
    );
    answer.is_ok_and(|answer| answer.contains(r#""status":"ok""#))
}

/// Works only where both `database.db` and `configuration.yaml` have the device.
fn rename(site: &Site, from: &str, to: &str) -> bool {
    request(
        site,
        "device/rename",
        &format!(r#"{{"from":"{from}","to":"{to}"}}"#),
    )
}

#[test]
#[ignore = "needs MQRAFT_RECIPES"]
fn the_network_key_and_the_devices_follow_zigbee2mqtt() {
    let mut site = Site::new("zigbee2mqtt", &[], &[0]);
    let _broker = site.devices_broker();
    let coordinator = site.python("coordinator.py", DEVICE);
    let data = site.path(1, "lib/mqraft-services/zigbee2mqtt");
    fs::create_dir(&data).expect("a directory");
    fs::copy(
        format!("{RECIPES}/zigbee2mqtt/configuration.yaml"),
        data.join("configuration.yaml"),
    )
    .expect("a file");
    assert_eq!(site.boot(), 1, "only gw-1 has a configuration");
    assert!(poll(
        || request(&site, "permit_join", r#"{"time":60}"#) && rename(&site, LAMP, "hall")
    ));
    site.await_copied("configuration.yaml", "hall");
    site.must(0, "mqraft service files zigbee2mqtt")
        .assert_lacks("log/");

    site.power_off(1);
    site.await_healthy_on(2);
    assert!(poll(|| rename(&site, "hall", "porch")));
    site.boot();
    assert!(rename(&site, "porch", "garden"));
    site.move_to(1);
    assert!(poll(|| rename(&site, "garden", "shed")));

    let keys = coordinator.stdout();
    let keys: Vec<&str> = keys.lines().collect();
    assert!(
        keys.len() >= 3 && keys.iter().all(|key| *key == keys[0]),
        "{keys:?}"
    );
}

#[test]
#[ignore = "needs MQRAFT_RECIPES"]
fn a_zigbee2mqtt_that_refuses_its_configuration_is_never_healthy() {
    let mut site = Site::new("zigbee2mqtt", &[], &[0]);
    let data = "gw-1/lib/mqraft-services/zigbee2mqtt";
    site.must(0, &format!("mkdir {data}; sed 's/: zigate/: zigat/' '{RECIPES}/zigbee2mqtt/configuration.yaml' > {data}/configuration.yaml"));
    site.power_on();
    let node = &site.nodes[&1];
    let has_given_up = || {
        let log = node.log();
        log.split_once("Refusing to start")
            .is_some_and(|(_, rest)| rest.contains("exit code 1"))
    };
    assert!(poll(has_given_up));
    node.assert_not_logged("program is healthy");
}
