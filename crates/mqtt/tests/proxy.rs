//! Sessions through an HTTP proxy.

use mqtt::{DisconnectReason, Options, Qos};
use testkit::{Broker, Certificates, HttpProxy, require_mosquitto};

use crate::common::{options, start};

fn through(proxy: &str, broker: &str) -> Options {
    let mut options = options(broker);
    options.proxy = proxy.parse().expect("a proxy");
    options
}

/// The URL names a port that nothing listens on: only the proxy knows the broker's.
#[tokio::test]
async fn every_scheme_goes_through_the_tunnel() {
    require_mosquitto!();
    let dir = testkit::temp_dir();
    let certificates = Certificates::generate(dir.path());
    let builder = Broker::builder().tls(&certificates);
    let broker = builder.websockets().websockets_tls().start();
    for url in [
        broker.url(),
        broker.tls_url(),
        broker.ws_url(),
        broker.wss_url(),
    ] {
        let real: mqtt::BrokerUrl = url.parse().expect("a URL");
        let proxy = HttpProxy::to(real.port());
        let closed = testkit::free_port();
        let url = url.replace(&format!(":{}", real.port()), &format!(":{closed}"));
        let mut options = through(&format!("ann:p%40ss@{}", proxy.address()), &url);
        options.tls.ca = real.scheme().is_tls().then(|| certificates.ca.clone());
        let mut client = start(options, "client", &["a"]);
        client.connected().await;
        client.send("a", "x", Qos::AtLeastOnce);
        assert_eq!(client.message().await.payload, "x", "{url}");
        let request = &proxy.requests()[0];
        let line = format!("CONNECT {}:{closed} HTTP/1.1\r\n", real.host());
        assert!(request.starts_with(&line), "{request}");
        assert!(request.contains("\r\nProxy-Authorization: Basic YW5uOnBAc3M=\r\n"));
    }
}

#[tokio::test]
async fn what_the_proxy_answers_is_named_with_a_remedy_and_without_the_password() {
    let table = [
        ("HTTP/1.1 407 hunter2\r\n\r\n", "check the user name", true),
        (
            "HTTP/1.1 407 No\r\nProxy-Authenticate: NTLM\r\n\r\n",
            "does not offer Basic",
            true,
        ),
        ("HTTP/1.1 403 No\n\n", "CONNECT to port 1883", true),
        (
            "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 503 No\r\n\r\n",
            "HTTP status 503",
            false,
        ),
        ("HTTP/1.1 404 No\n\n", "check the broker's address", false),
        ("SSH-2.0-OpenSSH\r\n", "does not answer in HTTP", true),
        ("", "without an answer", false),
    ];
    for (answer, words, is_permanent) in table {
        let proxy = HttpProxy::answering(answer).address();
        let options = through(&format!("http://ann:hunter2@{proxy}"), "mqtt://localhost");
        let reason = start(options, "client", &[]).disconnected().await;
        let said = format!("{reason} {reason:?}");
        let names_it = said.contains(&format!("through the proxy http://{proxy}"));
        assert!(names_it && said.contains(words), "{said}");
        assert!(!said.contains("hunter2"), "{said}");
        assert_eq!(reason.is_permanent(), is_permanent, "{said}");
    }
}

#[tokio::test]
async fn a_proxy_that_was_asked_for_is_never_left_out() {
    let broker = Broker::start();
    let closed = format!("127.0.0.1:{}", testkit::free_port());
    let mut client = start(through(&closed, &broker.url()), "client", &[]);
    let mqtt::Event::Disconnected { reason, .. } = client.event().await else {
        panic!("it should not be connected");
    };
    assert!(matches!(reason, DisconnectReason::Proxy { .. }), "{reason}");
    assert!(reason.to_string().contains("the proxy itself"), "{reason}");
}
