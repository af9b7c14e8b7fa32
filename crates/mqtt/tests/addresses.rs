//! A broker whose name has several addresses.

use std::time::Duration;

use mqtt::Version;
use testkit::{Broker, sized};
use tokio::net::TcpListener;

use crate::common::{DEADLINE, options, start};

/// Two brokers of one name, of which the first is stopped: the system still takes connections for it.
#[tokio::test]
async fn an_address_that_takes_connections_and_says_nothing_is_tried_last() {
    if testkit::rerun_with_hosts("::1 localhost\n127.0.0.1 localhost\n") {
        return;
    }
    let broker = Broker::start();
    let port = broker.port();
    let Ok(stopped) = TcpListener::bind(("::1", port)).await else {
        testkit::skip("this machine has no IPv6");
        return;
    };
    let mut options = options(&format!("mqtt://localhost:{port}"));
    options.version = Version::V5;
    options.connect_timeout = Duration::from_millis(sized(2_000, 300));
    start(options, "client", &["a"]).connected().await;
    let tried = tokio::time::timeout(DEADLINE, stopped.accept()).await;
    assert!(tried.is_ok(), "the stopped broker was never tried");
}
