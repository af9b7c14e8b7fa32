//! Certificates as small sites have them, with a broker that uses OpenSSL.
//!
//! The files in `certificates/` were made with OpenSSL for 100 years, those of version 1 by
//! `openssl x509 -req` without extensions, as mosquitto-tls(7) tells to.

use std::path::{Path, PathBuf};

use crate::common::{Client, options, start};
use mqtt::{DisconnectReason, Event, TlsFault};
use testkit::{Broker, free_port, require_mosquitto};

fn file(name: &str) -> PathBuf {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/certificates");
    dir.join(name)
}

/// A broker with this certificate; with `asks` it wants one of the site's authority, too.
fn broker(certificate: &str, asks: bool) -> (Broker, String) {
    let port = free_port();
    let shown = |name: String| file(&name).display().to_string();
    let configuration = format!(
        "user root\nlistener {port} 127.0.0.1\nallow_anonymous true\ncertfile {}\nkeyfile {}\ncafile {}\n\
         require_certificate {asks}\n",
        shown(format!("{certificate}.crt")),
        shown(format!("{certificate}.key")),
        shown("ca.crt".to_owned()),
    );
    let broker = Broker::mosquitto(port, &configuration);
    (broker, format!("mqtts://localhost:{port}"))
}

fn connect(url: &str, ca: &str, own: Option<&str>) -> Client {
    let mut options = options(url);
    options.tls.ca = Some(file(ca));
    options.tls.certificate = own.map(|name| file(&format!("{name}.crt")));
    options.tls.key = own.map(|name| file(&format!("{name}.key")));
    start(options, "client", &[])
}

#[tokio::test]
async fn what_openssl_takes_of_ones_own_authority_is_taken() {
    require_mosquitto!();
    for (certificate, ca) in [
        ("self-signed", "self-signed.crt"),
        ("common-name", "ca.crt"),
        ("marked-as-authority", "self-signed.crt"),
        ("version-1-localhost", "ca.crt"),
        ("version-1-localhost", "version-1-localhost.crt"),
    ] {
        let (_broker, url) = broker(certificate, false);
        let event = connect(&url, ca, None).event().await;
        let up = matches!(event, Event::Connected { .. });
        assert!(up, "{certificate} by {ca}: {event:?}");
    }
}

/// Another name, another key, or no authority of one's own.
#[tokio::test]
async fn what_only_looks_like_it_is_refused_in_words() {
    require_mosquitto!();
    for (certificate, ca) in [
        ("self-signed", "other-self-signed.crt"),
        ("self-signed", "ca.crt"),
        ("marked-as-authority", "ca.crt"),
        ("version-1-other.example", "ca.crt"),
        ("version-1-localhost", "self-signed.crt"),
    ] {
        let (_broker, url) = broker(certificate, false);
        let reason = connect(&url, ca, None).disconnected().await;
        assert!(matches!(reason, DisconnectReason::Tls(_)), "{reason:?}");
        let shown = reason.to_string();
        assert!(
            shown.contains("certificate") && !shown.contains("Error"),
            "{certificate} by {ca}: {shown}"
        );
    }
}

#[tokio::test]
async fn a_client_certificate_of_version_1_is_the_brokers_to_judge() {
    require_mosquitto!();
    let (_broker, url) = broker("version-1-localhost", true);
    connect(&url, "ca.crt", Some("version-1-client"))
        .connected()
        .await;
    let refused = connect(&url, "ca.crt", Some("self-signed"))
        .disconnected()
        .await;
    let is_ours = matches!(
        refused,
        DisconnectReason::Tls(TlsFault::RefusedByBroker { .. })
    );
    assert!(is_ours, "{refused:?}");
}
