//! A build without the default features refuses what needs them, and names the feature.
//!
//! Run with `cargo test -p mqraft-mqtt --no-default-features --test lean`.

mod common;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use common::{options, start};
use mqtt::Options;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::ring::{self, sign::any_supported_type};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};

fn file(name: &str) -> PathBuf {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/certificates");
    dir.join(name)
}

/// The error with which these options are refused before any connection.
fn refusal(options: Options) -> String {
    let result = mqtt::connect(options, |_| unreachable!("no session may start"));
    result.expect_err("a refusal").to_string()
}

/// Starts a TLS server that presents this certificate to one client, and returns its URL.
async fn tls_server(name: &str) -> String {
    let certificate = CertificateDer::from_pem_file(file(&format!("{name}.crt"))).unwrap();
    let key = PrivateKeyDer::from_pem_file(file(&format!("{name}.key"))).unwrap();
    let pair = CertifiedKey::new(vec![certificate], any_supported_type(&key).unwrap());
    #[expect(deprecated, reason = "the product uses ring too")]
    let provider = Arc::new(ring::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(pair)));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!(
        "mqtts://localhost:{}",
        listener.local_addr().unwrap().port()
    );
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await?;
        TlsAcceptor::from(Arc::new(config)).accept(stream).await
    });
    url
}

#[tokio::test]
async fn a_websocket_url_needs_its_feature() {
    for url in ["ws://127.0.0.1", "wss://127.0.0.1"] {
        let message = refusal(options(url));
        assert!(message.contains("feature `websocket`"), "{message}");
    }
}

#[tokio::test]
async fn a_client_certificate_of_version_1_needs_its_feature() {
    let mut options = options("mqtts://127.0.0.1");
    options.tls.ca = Some(file("ca.crt"));
    options.tls.certificate = Some(file("version-1-client.crt"));
    options.tls.key = Some(file("version-1-client.key"));
    let message = refusal(options);
    assert!(
        message.contains("feature `lenient-certificates`"),
        "{message}"
    );
}

#[tokio::test]
async fn a_broker_certificate_that_rustls_refuses_needs_its_feature() {
    for (certificate, ca) in [
        ("version-1-localhost", "ca.crt"),
        ("common-name", "ca.crt"),
        ("marked-as-authority", "self-signed.crt"),
    ] {
        let mut options = options(&tls_server(certificate).await);
        options.tls.ca = Some(file(ca));
        let reason = start(options, "client", &[]).disconnected().await;
        let names_feature = reason
            .to_string()
            .contains("feature `lenient-certificates`");
        assert!(
            names_feature && reason.is_permanent(),
            "{certificate}: {reason}"
        );
    }
}
