//! The fence commands of `contrib/fence`, against mocks of their devices.

#![cfg(target_os = "linux")]

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::process::Command;
use std::sync::mpsc;

use testkit::{free_port, program_or_skip, require, temp_dir};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Plug {
    Works,
    /// Its relay stays on, whatever it is told.
    Stuck,
    /// Something switches it on again at once.
    ComesBack,
    WantsPassword,
}

fn script(name: &str) -> Command {
    let path = format!(
        "{}/../../contrib/fence/{name}.sh",
        env!("CARGO_MANIFEST_DIR")
    );
    let mut command = Command::new(path);
    command.env("OFF_SECONDS", "0").env("POLL_SECONDS", "0");
    command
}

/// A plug that speaks both protocols, for one outlet. It is switched off only together with a timer. The receiver gets
/// each position that it was switched to.
fn mock(plug: Plug, outlet: u8) -> (String, mpsc::Receiver<bool>) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (switched, positions) = mpsc::channel();
    std::thread::spawn(move || {
        let mut is_on = true;
        for mut client in listener.incoming().flatten() {
            let lines = BufReader::new(&client).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let path = head[0].split(' ').nth(1).unwrap();
            let path = path.replace(&format!("id={outlet}"), "id=N");
            let path = path.replace(&format!("Power{outlet}"), "PowerN");
            let told = match path.as_str() {
                "/rpc/Switch.Set?id=N&on=false&toggle_after=8"
                | "/cm?cmnd=Backlog%20PowerN%20Off%3BDelay%2080%3BPowerN%20On" => Some(false),
                "/rpc/Switch.Set?id=N&on=true" | "/cm?cmnd=PowerN%20On" => Some(true),
                "/rpc/Switch.GetStatus?id=N" | "/cm?cmnd=PowerN" => None,
                other => panic!("{other}"),
            };
            if let Some(told) = told.filter(|_| matches!(plug, Plug::Works | Plug::ComesBack)) {
                is_on = told;
                switched.send(told).unwrap();
            }
            let position = if is_on { "ON" } else { "OFF" };
            let body = match (path.starts_with("/rpc"), outlet) {
                (true, _) => format!(r#"{{"id":{outlet}, "source":"http", "output":{is_on}}}"#),
                (false, 1) => format!(r#"{{"POWER":"{position}"}}"#),
                (false, _) => format!(r#"{{"POWER{outlet}":"{position}"}}"#),
            };
            is_on |= plug == Plug::ComesBack && told.is_none();
            let code = if plug == Plug::WantsPassword {
                401
            } else {
                200
            };
            write!(client, "HTTP/1.0 {code} .\r\n\r\n{body}").unwrap();
        }
    });
    (address, positions)
}

#[test]
fn a_plug_confirms_only_what_it_has_done() {
    require!(program_or_skip("curl"));
    for (name, first_outlet) in [("shelly", 0), ("tasmota", 1)] {
        for plug in [
            Plug::Works,
            Plug::Stuck,
            Plug::ComesBack,
            Plug::WantsPassword,
        ] {
            let (address, positions) = mock(plug, first_outlet);
            let ended = script(name).arg(address).output().unwrap();
            assert_eq!(
                ended.status.success(),
                plug == Plug::Works,
                "{name}, {plug:?}: {ended:?}"
            );
            if plug == Plug::Works {
                assert_eq!(Vec::from_iter(positions.try_iter()), [false, true]);
            }
        }
        let nobody = format!("127.0.0.1:{}", free_port());
        assert!(!script(name).arg(nobody).output().unwrap().status.success());
    }
}

#[test]
fn a_plug_switches_the_outlet_that_is_named() {
    require!(program_or_skip("curl"));
    for name in ["shelly", "tasmota"] {
        let (address, positions) = mock(Plug::Works, 3);
        let refused = script(name).args([&address, "third"]).output().unwrap();
        assert_eq!(refused.status.code(), Some(2), "{refused:?}");
        let ended = script(name).args([&address, "3"]).output().unwrap();
        assert!(ended.status.success(), "{name}: {ended:?}");
        assert_eq!(Vec::from_iter(positions.try_iter()), [false, true]);
    }
}

#[test]
fn a_bmc_confirms_only_what_it_has_done() {
    let off_after = |test: &str| {
        format!("if {test}; then echo Chassis Power is off; else echo Chassis Power is on; fi")
    };
    let no_session = "{ echo Unable to establish IPMI v2 / RMCP+ session >&2; exit 1; }";
    // The answer, and how the server is switched off.
    let cases = [
        // It takes two looks until the server is off.
        (off_after("[ $(wc -l < calls) -gt 3 ]"), Some("cycle")),
        (off_after("grep -q 'power off' calls"), Some("off")),
        (
            format!(
                "[ $4 = 17 ] || {no_session}\n{}",
                off_after("grep -q cycle calls")
            ),
            Some("cycle"),
        ),
        (off_after("false"), None),
        (no_session.to_owned(), None),
    ];
    for (answer, how) in cases {
        let dir = temp_dir();
        let tool = dir.path().join("ipmitool");
        testkit::write_script(
            &tool,
            format!("#!/bin/sh\necho \"$*\" >> calls\n{answer}\n"),
        );
        let mut fence = script("ipmi");
        fence
            .args(["bmc.example", "admin", "password"])
            .current_dir(&dir);
        let path = format!("{}:/usr/bin:/bin", dir.path().display());
        let ended = fence.env("PATH", path).output().unwrap();
        assert_eq!(ended.status.success(), how.is_some(), "{ended:?}");
        let calls = fs::read_to_string(dir.path().join("calls")).unwrap();
        let first = calls.lines().next().unwrap();
        assert!(first.starts_with("-I lanplus -C 3 "), "{first}");
        assert!(first.ends_with("-H bmc.example -U admin -f password chassis power status"));
        assert_eq!(calls.ends_with("power on\n"), how.is_some(), "{calls}");
        if let Some(how) = how {
            assert_eq!(calls.contains("power off"), how == "off", "{calls}");
        }
    }
}
