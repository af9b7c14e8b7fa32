//! What people save and type is read as they mean it: every file and variable, in the forms in which editors,
//! Windows, shells and `docker --env-file` leave them.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use testkit::{Answer, Bench, Broker, Certificates, Process, Text, eventually, sized};

/// With what people get wrong about passwords: a space at its end, and a quote.
const PASSWORD: &str = "se\"cret ";

/// What becomes of a value as it is typed.
type Typed<'a> = &'a dyn Fn(&str) -> String;

/// How a text may be saved, beside as it is.
fn saved(text: &str) -> Vec<(&'static str, Vec<u8>)> {
    let utf16 = |bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
        let marked = format!("\u{feff}{text}");
        marked.encode_utf16().flat_map(bytes).collect()
    };
    vec![
        ("plain", text.into()),
        ("a byte-order mark", format!("\u{feff}{text}").into()),
        ("UTF-16, as PowerShell writes it", utf16(u16::to_le_bytes)),
        ("UTF-16, the other way round", utf16(u16::to_be_bytes)),
        ("line ends of Windows", text.replace('\n', "\r\n").into()),
        ("bare CR line ends", text.replace('\n', "\r").into()),
        ("no line end", text.trim_end_matches('\n').into()),
        ("empty lines after it", format!("{text}\n\r\n").into()),
    ]
}

/// The forms to try on the input with this number: all at full size. A sample takes two, and the next two for the next
/// input.
fn forms_for<T>(number: usize, forms: &[T]) -> impl Iterator<Item = &T> {
    let (first, count) = sized((2 * number, 2), (0, forms.len()));
    forms.iter().cycle().skip(first).take(count)
}

/// A node behind TLS, a password and a key, and everything that one needs to ask it, as files.
struct Site {
    bench: Bench,
    _node: Process,
}

impl Site {
    fn start() -> Site {
        let dir = testkit::temp_dir();
        let certificates = Certificates::generate(dir.path());
        let broker = Broker::builder().mutual_tls(&certificates);
        let bench = Bench::of(broker.user("ann", PASSWORD).start());
        let client = certificates.client("ann");
        for (name, from) in [
            ("ca.pem", &certificates.ca),
            ("cert.pem", &client.certificate),
            ("cert.key", &client.key),
        ] {
            fs::copy(from, bench.path(name)).expect("a copy");
        }
        bench.write("password", PASSWORD);
        bench.keygen("cluster.key");
        let url = bench.mosquitto().tls_url();
        let timeout = sized("30s", "5s");
        let settings = format!(
            "# What to ask.\nbroker = \"{url}\"\nusername = \"ann\"\npassword-file = \"password\"\nca = \"ca.pem\"\n\
             cert = \"cert.pem\"\nkey = \"cert.key\"\nkey-file = \"cluster.key\"\ntimeout = \"{timeout}\"\n\n[tags]\nsite = \"Köln\"\n"
        );
        bench.write("mqraft.toml", settings);
        let node = bench.process(&format!(
            "{} --config mqraft.toml",
            bench.lone_node_without_flags("gw-1")
        ));
        let site = Site { bench, _node: node };
        let put = || site.ask("put door open").code == Some(0);
        eventually!(put, "{:?}", site.ask("put door open"));
        site
    }

    fn ask(&self, words: &str) -> Answer {
        self.bench.run(&format!("{words} --config mqraft.toml"))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.bench.path(name)
    }
}

#[test]
fn every_file_is_read_however_it_was_saved() {
    let site = Site::start();
    let files = [
        "mqraft.toml",
        "cluster.key",
        "password",
        "ca.pem",
        "cert.pem",
        "cert.key",
    ];
    for (number, file) in files.into_iter().enumerate() {
        let path = site.path(file);
        let clean = fs::read_to_string(&path).expect("text");
        for (form, bytes) in forms_for(number, &saved(&clean)) {
            fs::write(&path, bytes).expect("a file");
            let got = site.ask("get door");
            assert_eq!(got.stdout, "open", "{file} with {form}: {got:?}");
        }
        // An older code page is not guessed at, where it could change what is meant.
        let latin = [b"K\xf6ln\n", clean.as_bytes()].concat();
        fs::write(&path, latin).expect("a file");
        let got = site.ask("get door");
        match file.ends_with(".pem") || file == "cert.key" {
            true => assert_eq!(got.stdout, "open", "{file}: {got:?}"),
            false => {
                let got = got.expect_exit(2);
                let named = got.stderr.contains(file) && got.stderr.contains("save it as UTF-8");
                assert!(named && !got.stderr.contains("cret"), "{got:?}");
            }
        }
        fs::write(&path, clean).expect("a file");
    }
    let transaction = "{ \"then\": [ {\"put\": \"a\", \"value\": \"Köln\"}, {\"get\": \"a\"} ] }\n";
    for (form, bytes) in saved(transaction) {
        fs::write(site.path("txn.json"), bytes).expect("a file");
        let done = site.ask("txn txn.json").expect_exit(0);
        assert!(done.stdout.ends_with("put\na\tKöln\n"), "{form}: {done:?}");
    }
    // A value is no text: it comes back byte for byte.
    for (form, bytes) in saved("one\ntwo\n") {
        fs::write(site.path("value"), &bytes).expect("a file");
        site.ask("put value --file value").expect_exit(0);
        let got = Command::new(env!("CARGO_BIN_EXE_mqraft"))
            .args(["get", "value", "--config"])
            .arg(site.path("mqraft.toml"))
            .output()
            .expect("an answer");
        assert_eq!(got.stdout, bytes, "{form}");
    }
}

#[test]
fn every_variable_is_read_however_it_was_typed() {
    let site = Site::start();
    let path = |name: &str| site.path(name).display().to_string();
    let key = fs::read_to_string(site.path("cluster.key")).expect("text");
    let url = site.bench.mosquitto().tls_url();
    let variables = [
        ("MQRAFT_BROKER", url.clone()),
        ("MQRAFT_CLUSTER", "default".to_owned()),
        ("MQRAFT_PREFIX", "raft".to_owned()),
        ("MQRAFT_CLUSTER_KEY", key.trim().to_owned()),
        ("MQRAFT_USERNAME", "ann".to_owned()),
        ("MQRAFT_PASSWORD_FILE", path("password")),
        ("MQRAFT_CA", path("ca.pem")),
        ("MQRAFT_CERT", path("cert.pem")),
        ("MQRAFT_KEY", path("cert.key")),
        ("MQRAFT_TIMEOUT", sized("30s", "5s").to_owned()),
        ("MQRAFT_INSECURE", "false".to_owned()),
    ];
    let get = |changed: &str, form: Typed<'_>| {
        let mut command = site.bench.command("get door");
        for (name, value) in &variables {
            let value = if *name == changed {
                form(value)
            } else {
                value.clone()
            };
            command.env(name, value);
        }
        Answer::of(command, &site.bench)
    };
    let forms: [(&str, Typed<'_>); 5] = [
        ("quotes", &|value| format!("\"{value}\"")),
        ("single quotes", &|value| format!("'{value}'")),
        ("spaces", &|value| format!("  {value} ")),
        ("a line end", &|value| format!("{value}\r\n")),
        ("quotes and spaces", &|value| format!("\" {value} \" ")),
    ];
    for (number, (name, _)) in variables.iter().enumerate() {
        for (form, typed) in forms_for(number, &forms) {
            let got = get(name, typed);
            assert_eq!(got.stdout, "open", "{name} with {form}: {got:?}");
        }
    }
    // `watch` calls the key that changed as the certificate's key was called.
    let mut command = site.bench.command("get door");
    command.envs(variables.clone());
    command.env("MQRAFT_CERT_KEY", path("cert.key"));
    command.env("MQRAFT_EVENT_KEY", "door");
    command.env("MQRAFT_KEY", "door");
    assert_eq!(Answer::of(command, &site.bench).stdout, "open");
    let shout = |value: &str| value.to_uppercase();
    for name in ["MQRAFT_INSECURE", "MQRAFT_TIMEOUT"] {
        assert_eq!(get(name, &shout).stdout, "open", "{name}");
    }
    // What cannot be meant names the variable.
    let address = url.trim_start_matches("mqtts://");
    let host = address.split(':').next().unwrap_or_default();
    for (name, typed, why) in [
        ("MQRAFT_BROKER", address, "write mqtt:// before it"),
        (
            "MQRAFT_BROKER",
            &format!("http://{address}"),
            "write ws:// in place of http://",
        ),
        (
            "MQRAFT_BROKER",
            &format!("mqtt://{host}:70000"),
            "from 1 to 65535",
        ),
        ("MQRAFT_TIMEOUT", "5", "write 5ms, 5s"),
        ("MQRAFT_INSECURE", "maybe", "write 1 or 0"),
    ] {
        let got = get(name, &|_| typed.to_owned()).expect_exit(2);
        got.assert_stderr_has(name);
        got.assert_stderr_has(why);
    }
}

/// It may hold anything, so it is sent as it stands; what may not be meant is said once it is refused.
#[test]
fn a_password_is_never_changed() {
    let site = Site::start();
    let ask = |password: &str| {
        let mut command = site.bench.command("get door --config mqraft.toml");
        command.env("MQRAFT_PASSWORD", password);
        Answer::of(command, &site.bench)
    };
    assert_eq!(ask(PASSWORD).stdout, "open");
    for (password, why) in [
        (format!("\"{}\"", "secret"), "is in quotes"),
        (
            PASSWORD.trim().to_owned() + "  ",
            "begins or ends with a space",
        ),
        (format!("{PASSWORD}\n"), "several lines"),
    ] {
        let refused = ask(&password).expect_exit(3);
        let said = refused.stderr.contains("MQRAFT_PASSWORD") && refused.stderr.contains(why);
        assert!(said && !refused.stderr.contains("cret"), "{refused:?}");
    }
    let plain = ask("wrong").expect_exit(3);
    plain.stderr.assert_lacks("MQRAFT_PASSWORD");
}

/// Both lists and names, of a node: where a quote stayed, the cluster would never be formed.
#[test]
fn a_node_reads_its_variables_as_they_were_meant() {
    let bench = Bench::start();
    let mut command = bench.command("node");
    for (name, value) in [
        ("MQRAFT_BROKER", format!("\"{}\"", bench.url())),
        ("MQRAFT_INSECURE", "True".to_owned()),
        ("MQRAFT_ID", "\"gw-1\"".to_owned()),
        ("MQRAFT_VOTERS", "\"gw-1, \"".to_owned()),
        (
            "MQRAFT_DATA_DIR",
            format!("'{}'", bench.path("data").display()),
        ),
        ("MQRAFT_METRIC", "\"-5.5\"".to_owned()),
        ("MQRAFT_TAGS", "site = north, \"rack=7\"".to_owned()),
        ("MQRAFT_ELECTION_TIMEOUT", " 1S ".to_owned()),
    ] {
        command.env(name, value);
    }
    let node = Process::start(command, &bench);
    node.expect_log("became leader");
    let members = || bench.ask("members");
    let listed = "gw-1  voter  -5.5    rack=7 site=north";
    eventually!(|| members().stdout.contains(listed), "{:?}", members());
}

#[test]
fn a_configuration_that_cannot_be_meant_names_the_remedy() {
    let bench = Bench::without_broker();
    let file = bench.path("mqraft.toml");
    // A port of ours that never answers.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = silent.local_addr().expect("an address").port();
    let head = format!("broker = 'mqtt://127.0.0.1:{port}'\ninsecure = true\n");
    for (text, why) in [
        (
            "[tags]\nsite = 'a'\nmetric = 10\n",
            "`metric` stands below [tags]: move it above the first table",
        ),
        (
            "[legacy]\nprefix = 'a'\ndata-dir = 'd'\n",
            "`data-dir` stands below [legacy]",
        ),
        ("data_dir = 'd'\n", "write `data-dir`"),
        (
            "clutser = 'a'\n",
            "unknown field `clutser`: write `cluster`",
        ),
        ("colour = 'red'\n", "`mqraft node --help` lists"),
        ("[legacy]\nprefx = 'a'\n", "write `prefix`"),
        ("Cluster = 'a'\n", "write `cluster`"),
        ("password = 'hunter2'\n", "`password-file`"),
        ("timeout = 5\n", "5 has no unit: write 5ms, 5s"),
        ("metric = 'hunter2'\n", "expected a number"),
        ("voters = 5\n", "a text or a list of texts"),
        ("id = \"hunter2\n", "line 3"),
    ] {
        fs::write(&file, format!("{head}{text}")).expect("a file");
        let refused = bench.run("status --config mqraft.toml").expect_exit(2);
        let said = refused.stderr.contains(why) && refused.stderr.contains("mqraft.toml");
        assert!(said, "{text}: {refused:?}");
        refused.stderr.assert_lacks("password = ");
    }
}

/// A setting that stands below `[tags]` by mistake is told, also where the file has the default above, as
/// `mqraft init` writes it.
#[test]
fn a_setting_among_the_tags_is_told() {
    let bench = Bench::start();
    let head = format!(
        "broker = '{}'\ninsecure = true\nid = 'gw-1'\nvoters = 'gw-1'\ndata-dir = 'data'\n",
        bench.url()
    );
    let file = bench.path("mqraft.toml");
    let tags = "[tags]\nsite = 'north'\ntimeout = 'never'\ncluster = 'plant-a'\n";
    for (set, is_told) in [
        ("", true),
        ("cluster = 'default'\n", true),
        ("cluster = 'plant-a'\n", false),
    ] {
        let _ = fs::remove_dir_all(bench.path("data"));
        fs::write(&file, format!("{head}{set}{tags}")).expect("a file");
        let node = bench.process("node --config mqraft.toml");
        node.expect_log("became leader");
        let told = match set {
            "" => "`cluster` stands below [tags]: move it above the first table",
            _ => "`cluster` stands below [tags]: it is a tag there",
        };
        assert_eq!(node.log().contains(told), is_told, "{}", node.log());
        node.assert_not_logged("`timeout`");
    }
}

/// Negative numbers are values like others.
#[test]
fn a_value_may_be_a_negative_number() {
    let bench = Bench::start();
    let flags = bench.insecure();
    let _node = bench.lone_leader();
    bench.ask_ok("put temp -5.5");
    let swap = format!("cas temp -7 --expect -5.5 {flags}");
    bench.run_ok(&swap);
    let sum = bench.ask_ok("add temp -3");
    assert_eq!(sum.stdout, "-10\n");
}

// What is printed.

fn printed_to(command: &mut Command, file: &Path) -> (Option<i32>, String) {
    let out = fs::OpenOptions::new().write(true).open(file);
    let output = command.stdout(out.expect("it can be opened")).output();
    let output = output.expect("an answer");
    (
        output.status.code(),
        String::from_utf8_lossy(&output.stderr).into_owned(),
    )
}

/// An answer that cannot be read is no success, whatever the command.
#[test]
fn an_answer_that_cannot_be_written_is_a_failure() {
    let bench = Bench::start();
    let flags = bench.insecure();
    let _node = bench.lone_leader();
    bench.write("txn.json", "{}");
    let txn = format!("txn {}", bench.path("txn.json").display());
    bench.ask_ok("put door open");
    let asking = [
        "status",
        "leader",
        "members",
        "member list",
        "settings",
        "put door open",
        "get door",
        "list",
        "list --count",
        "cas door open --expect open",
        "add n",
        &txn,
        "lease grant 1m",
        "lease list",
        "watch door --initial",
        "is-leader gw-1",
        "events",
        "barrier b 1",
        "key status",
        "work g --shards a --id me",
    ];
    let asking = asking.iter().map(|words| format!("{words} {flags}"));
    let others = [
        "keygen",
        "exit-codes",
        "completions bash",
        "--help",
        "--version",
        "put --help",
    ];
    for words in asking.chain(others.map(str::to_owned)) {
        for format in ["", " -o json"] {
            // Where help is asked for, the rest is not read.
            let (code, said) = printed_to(
                &mut bench.command(&format!("{words}{format}")),
                Path::new("/dev/full"),
            );
            assert_eq!(code, Some(6), "{words}{format}: {said}");
            assert!(
                said.contains("cannot be written to stdout: No space left"),
                "{words}: {said}"
            );
        }
    }
}

/// As with `| head -1`: the reader closes the pipe, and what would go on ends.
#[test]
fn a_reader_that_goes_away_ends_a_command_in_quiet() {
    let bench = Bench::start();
    let flags = bench.insecure();
    let _node = bench.lone_leader();
    for key in ["door/1", "door/2"] {
        bench.ask_ok(&format!("put {key} open"));
    }
    for words in ["list", "watch door/ --initial", "status"] {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let mut command = bench.command(&format!("{words} {flags}"));
        let output = command.stdout(writer).output().expect("an answer");
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(
            (output.status.code(), said.as_str()),
            (Some(0), ""),
            "{words}"
        );
    }
}
