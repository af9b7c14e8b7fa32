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

/// A plug that speaks both protocols. The receiver gets each position that it was switched to.
fn mock(plug: Plug) -> (String, mpsc::Receiver<bool>) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (switched, positions) = mpsc::channel();
    std::thread::spawn(move || {
        let mut is_on = true;
        for mut client in listener.incoming().flatten() {
            let lines = BufReader::new(&client).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let path = head[0].split(' ').nth(1).unwrap();
            let told = match path {
                "/rpc/Switch.Set?id=0&on=false" | "/cm?cmnd=Power1%20Off" => Some(false),
                "/rpc/Switch.Set?id=0&on=true" | "/cm?cmnd=Power1%20On" => Some(true),
                "/rpc/Switch.GetStatus?id=0" | "/cm?cmnd=Power1" => None,
                other => panic!("{other}"),
            };
            if let Some(told) = told.filter(|_| matches!(plug, Plug::Works | Plug::ComesBack)) {
                is_on = told;
                switched.send(told).unwrap();
            }
            let body = match path.starts_with("/rpc") {
                true => format!(r#"{{"id":0, "source":"http", "output":{is_on}}}"#),
                false => format!(r#"{{"POWER":"{}"}}"#, if is_on { "ON" } else { "OFF" }),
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
    for name in ["shelly", "tasmota"] {
        for plug in [
            Plug::Works,
            Plug::Stuck,
            Plug::ComesBack,
            Plug::WantsPassword,
        ] {
            let (address, positions) = mock(plug);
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
fn a_bmc_confirms_only_what_it_has_done() {
    let cases = [
        // It takes two looks until the server is off.
        (
            "if [ $(wc -l < calls) -gt 2 ]; then echo Chassis Power is off; else echo Chassis Power is on; fi",
            true,
        ),
        ("echo Chassis Power is on", false),
        (
            "echo Unable to establish IPMI v2 / RMCP+ session >&2; exit 1",
            false,
        ),
    ];
    for (answer, is_off) in cases {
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
        assert_eq!(ended.status.success(), is_off, "{ended:?}");
        let calls = fs::read_to_string(dir.path().join("calls")).unwrap();
        let first = calls.lines().next().unwrap();
        assert!(first.ends_with("-H bmc.example -U admin -f password chassis power off"));
        assert_eq!(calls.ends_with("power on\n"), is_off, "{calls}");
    }
}
