//! Secrets in the wrong place: no message repeats them.

use std::fs::read_to_string;

use testkit::{Answer, Bench, Broker, Certificates, free_port};

#[test]
fn no_flag_variable_or_file_has_a_secret_repeated() {
    let bench = Bench::without_broker();
    let pair = Certificates::generate(&bench).client("gw-1");
    let pem = read_to_string(&pair.key).expect("a key");
    let line = pem.lines().nth(2).expect("a second line of base64");
    let digits = "5e".repeat(32);
    let cluster_key = format!("mqraft-key-1:{digits}");
    let broker = format!("--broker mqtts://127.0.0.1:{} --timeout 200ms", free_port());
    let cert = pair.certificate.display();
    let login = format!("get k {broker} --username ann -o json");
    let all = format!("{login} --insecure --cert {cert}");
    let node = format!(
        "node {broker} --insecure --id a --data-dir {}",
        bench.path("a").display()
    );
    let init = format!(
        "init {broker} --insecure --cert {cert} --dir {}",
        bench.path("etc").display()
    );
    let table = [
        (&all, "key", &*pem, line),
        (&all, "ca", &pem, line),
        (&all, "password-file", &pem, line),
        (&all, "config", &pem, line),
        (&all, "timeout", &pem, line),
        (&all, "key", &pem[28..], line),
        (&init, "key", &pem, line),
        (&login, "cluster-key-file", &cluster_key, &digits),
        (&login, "cluster-key-file", &pem, line),
        (&login, "cluster-key-file", &digits, &digits),
        (&all, "cluster", &cluster_key, &digits),
        (&all, "password-file", "hunter2", "hunter2"),
        (
            &format!("{node} --http 127.0.0.1:0"),
            "http-token-file",
            "hunter2",
            "hunter2",
        ),
        (&all, "proxy", "http://ann:hunter2@", "hunter2"),
        (&all, "mqtt-version", "mqtt://ann:hunter2@b", "hunter2"),
    ];
    for (words, setting, value, secret) in table {
        let (mut apart, mut joined) = (bench.command(words), bench.command(words));
        apart.args([&format!("--{setting}"), value]);
        joined.arg(format!("--{setting}={value}"));
        let mut commands = vec![apart, joined];
        // The flag in `words` wins, and `init` reads no variable.
        if setting != "timeout" && *words != init {
            let mut variable = bench.command(words);
            variable.env(
                format!("MQRAFT_{}", setting.to_uppercase().replace('-', "_")),
                value,
            );
            commands.push(variable);
        }
        for command in commands {
            let answer = Answer::of(command, &bench);
            let said = format!("{}{}", answer.stdout, answer.stderr);
            assert!(
                answer.code > Some(0) && !said.is_empty(),
                "{setting}: {answer:?}"
            );
            assert!(!said.contains(secret), "{setting}: {said}");
        }
    }
    for text in [
        format!("metric = {pem:?}"),
        format!("key = {:?}", &pem[28..]),
    ] {
        let config = bench.write("mqraft.toml", text);
        let answer = bench
            .run(&format!("{all} --config {}", config.display()))
            .expect_exit(2);
        assert!(!answer.stderr.contains(line), "{answer:?}");
    }
}

/// As a container gets them from a store of secrets.
#[test]
fn certificates_and_key_may_be_given_as_pem_text() {
    let dir = testkit::temp_dir();
    let certificates = Certificates::generate(&dir);
    let pair = certificates.client("gw-1");
    let bench = Bench::of(Broker::builder().mutual_tls(&certificates).start());
    let _node = bench.lone_leader();
    let [ca, cert, key] = [certificates.ca, pair.certificate, pair.key]
        .map(|path| read_to_string(path).expect("PEM"));
    let config = bench.write("mqraft.toml", format!("ca = {ca:?}"));
    let (url, config) = (bench.mosquitto().tls_url(), config.display());
    let mut command = bench.command(&format!(
        "put k v --insecure --broker {url} --config {config}"
    ));
    command.envs([
        ("MQRAFT_CERT", cert),
        ("MQRAFT_CERT_KEY", key.replace('\n', "\\n")),
    ]);
    Answer::of(command, &bench).expect_exit(0);
}

#[test]
fn git_and_docker_ignore_the_file_with_the_cluster_key_of_compose() {
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for (file, rule) in [
        (".gitignore", ".env"),
        ("contrib/docker/Dockerfile.dockerignore", "**/.env"),
    ] {
        let rules = read_to_string(root.join(file)).expect("a file");
        assert!(
            rules.lines().any(|line| line == rule),
            "{file} lacks {rule}"
        );
    }
}
