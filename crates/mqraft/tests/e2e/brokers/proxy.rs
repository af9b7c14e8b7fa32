//! `--proxy`, `HTTPS_PROXY` and `NO_PROXY`.

use testkit::{Answer, Bench, Broker, HttpProxy, free_port};

/// A name that is not loopback by its looks.
const HOST: &str = "broker.plant.example";

#[test]
fn the_proxy_of_the_flag_or_the_environment_is_used_where_it_applies() {
    if testkit::rerun_with_hosts(&format!("127.0.0.1 localhost {HOST}\n")) {
        return;
    }
    let bench = Bench::of(Broker::builder().nodelay(true).start());
    let (port, closed) = (bench.mosquitto().port(), free_port());
    let key = format!("--cluster-key-file {}", bench.keygen("key"));
    let dir = bench.path("a");
    let proxy = HttpProxy::to(port);
    let refusing = HttpProxy::answering("HTTP/1.1 403 Forbidden\r\n\r\n");
    let (good, bad) = (proxy.address(), refusing.address());
    let _node = bench.process(&format!(
        "node --id a --voters a --data-dir {} --broker mqtt://{HOST}:{closed} --proxy {good} {key}",
        dir.display()
    ));
    let put = |host: &str, port: u16, flags: &str, variables: &[(&str, &str)]| {
        let words = format!("put k v --broker mqtt://{host}:{port} {key} {flags}");
        let mut command = bench.command(&words);
        command.envs(variables.iter().copied());
        Answer::of(command, &bench)
    };
    // The proxy alone knows the broker's port.
    put(HOST, closed, "", &[("HTTPS_PROXY", &good)]).expect_exit(0);
    let others = [("https_proxy", &*bad), ("NO_PROXY", "*")];
    put(HOST, closed, &format!("--proxy http://{good}"), &others).expect_exit(0);
    let excepted = [("HTTPS_PROXY", &*bad), ("NO_PROXY", "other,.plant.example")];
    put(HOST, port, "", &excepted).expect_exit(0);
    put(HOST, port, "--proxy none", &excepted[..1]).expect_exit(0);
    put("127.0.0.1", port, "", &excepted[..1]).expect_exit(0);
    assert_eq!(refusing.requests(), [""; 0]);

    // A machine that has the variable for other programs keeps its broker.
    put(HOST, port, "", &excepted[..1]).expect_exit(0);
    assert_eq!(refusing.requests().len(), 1);

    let soon = testkit::sized("--timeout 4s", "--timeout 2s");
    put(HOST, closed, soon, &excepted[..1]).expect_failure(3, "HTTP status 403");
    put(HOST, closed, soon, &excepted).expect_failure(3, "NO_PROXY covers the broker");
    put(HOST, port, &format!("--proxy {bad}"), &[]).expect_failure(3, "through the proxy");
}

#[test]
fn a_proxy_that_cannot_be_used_is_refused_before_any_connection() {
    let bench = Bench::without_broker();
    let ask = |proxy: &str| {
        bench.run(&format!(
            "get k --insecure --broker mqtt://127.0.0.1:1 --proxy {proxy}"
        ))
    };
    ask("socks5://127.0.0.1:1").expect_failure(2, "--proxy: only an HTTP proxy");
    // Without a cluster key nothing may leave this machine.
    ask("http://proxy.invalid:1").expect_failure(2, "behind http://proxy.invalid:1");
}
