//! The protocol that is named in the TLS handshake, for ports that serve several.

use std::path::Path;
use std::sync::Arc;

use crate::common::options;
use mqtt::SessionSetup;
use testkit::{Certificates, temp_dir};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// A TLS server that speaks HTTP and MQTT, told apart by name alone.
fn acceptor(certificate: &Path, key: &Path) -> TlsAcceptor {
    let certificate = CertificateDer::from_pem_file(certificate).expect("a certificate");
    let key = PrivateKeyDer::from_pem_file(key).expect("a key");
    #[expect(deprecated, reason = "the product uses ring too")]
    let provider = Arc::new(ring::default_provider());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("TLS versions")
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)
        .expect("a pair");
    config.alpn_protocols = vec![b"http/1.1".to_vec(), b"x-amzn-mqtt-ca".to_vec()];
    TlsAcceptor::from(Arc::new(config))
}

#[tokio::test]
async fn the_protocol_is_named_in_the_tls_handshake() {
    let dir = temp_dir();
    let certificates = Certificates::generate(dir.path());
    let server = &certificates.server;
    let acceptor = acceptor(&server.certificate, &server.key);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    for alpn in [Some("x-amzn-mqtt-ca"), None] {
        let mut options = options(&format!("mqtts://localhost:{port}"));
        options.tls.ca = Some(certificates.ca.clone());
        options.alpn = alpn.map(str::to_owned);
        let _session = mqtt::connect(options, |_| {
            SessionSetup::without_will("client", Vec::new())
        })
        .expect("valid options");
        let (socket, _) = listener.accept().await.expect("a client");
        let stream = acceptor.accept(socket).await.expect("a handshake");
        let chosen = stream.get_ref().1.alpn_protocol();
        assert_eq!(chosen, alpn.map(str::as_bytes));
    }
}
