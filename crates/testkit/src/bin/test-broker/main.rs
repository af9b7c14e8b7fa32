//! The embedded broker as a process, for tests on a machine without Mosquitto.
//!
//! ```text
//! test-broker PORT [--tls PORT CERTIFICATE KEY [--client-ca FILE]] [--user NAME PASSWORD]… [--bridge PORT CLIENT_ID]…
//! ```
//!
//! The embedded broker has no TLS, logins, bridges or log, and needs none in the product. This program adds them from
//! outside: its listeners pass each connection on to the broker. It ends with its standard input.

mod bridge;
mod front;

use std::net::Ipv4Addr;
use std::sync::Arc;

use mqtt::broker::EmbeddedBroker;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{RootCertStore, ServerConfig};

use front::Front;

#[derive(Default)]
struct Arguments {
    port: u16,
    /// The port, the certificate file and the key file.
    tls: Option<(u16, String, String)>,
    client_ca: Option<String>,
    users: Vec<(String, String)>,
    bridges: Vec<(u16, String)>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let arguments = Arguments::parse();
    let broker = EmbeddedBroker::start().await.expect("a loopback port");
    let front = Arc::new(Front {
        broker_port: broker.port(),
        users: arguments.users,
    });
    tokio::spawn(listen(arguments.port, None, front.clone()));
    if let Some((port, certificate, key)) = arguments.tls {
        let tls = acceptor(&certificate, &key, arguments.client_ca);
        tokio::spawn(listen(port, Some(tls), front));
    }
    for (port, client_id) in arguments.bridges {
        tokio::spawn(bridge::run(broker.port(), port, client_id));
    }
    let until_end = || std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
    let _ = tokio::task::spawn_blocking(until_end).await;
}

impl Arguments {
    fn parse() -> Self {
        let mut words = std::env::args().skip(1);
        let port = |word: String| word.parse().expect("a port");
        let mut arguments = Self {
            port: port(words.next().expect("usage: test-broker PORT [FLAG…]")),
            ..Self::default()
        };
        while let Some(flag) = words.next() {
            let mut value = || words.next().expect("a value after the flag");
            match flag.as_str() {
                "--tls" => arguments.tls = Some((port(value()), value(), value())),
                "--client-ca" => arguments.client_ca = Some(value()),
                "--user" => arguments.users.push((value(), value())),
                "--bridge" => arguments.bridges.push((port(value()), value())),
                _ => panic!("unknown flag {flag}"),
            }
        }
        arguments
    }
}

fn acceptor(certificate: &str, key: &str, client_ca: Option<String>) -> TlsAcceptor {
    let read = |path: &str| CertificateDer::from_pem_file(path).expect("a certificate");
    #[expect(deprecated, reason = "the product uses ring too")]
    let provider = Arc::new(ring::default_provider());
    let clients = client_ca.map_or_else(WebPkiClientVerifier::no_client_auth, |ca| {
        let mut roots = RootCertStore::empty();
        roots.add(read(&ca)).expect("an authority");
        let verifier =
            WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).build();
        verifier.expect("a verifier")
    });
    let key = PrivateKeyDer::from_pem_file(key).expect("a key");
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("ring supports them")
        .with_client_cert_verifier(clients)
        .with_single_cert(vec![read(certificate)], key);
    Arc::new(config.expect("the certificate's key")).into()
}

async fn listen(port: u16, tls: Option<TlsAcceptor>, front: Arc<Front>) {
    let listener = match TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await {
        Ok(listener) => listener,
        Err(error) => {
            eprintln!("cannot listen on port {port}: {error}");
            std::process::exit(1);
        }
    };
    loop {
        let (client, _) = listener.accept().await.expect("a connection");
        tokio::spawn(serve(client, tls.clone(), front.clone()));
    }
}

async fn serve(
    client: TcpStream,
    tls: Option<TlsAcceptor>,
    front: Arc<Front>,
) -> std::io::Result<()> {
    client.set_nodelay(true)?;
    let Some(tls) = tls else {
        return front.serve(client).await;
    };
    match tls.accept(client).into_fallible().await {
        Ok(client) => front.serve(client).await,
        Err((error, mut client)) => {
            eprintln!("TLS handshake failed: {error}");
            // Closing with unread input would reset the connection before the client has read the alert.
            tokio::io::copy(&mut client, &mut tokio::io::sink()).await?;
            Ok(())
        }
    }
}

async fn connect(port: u16) -> std::io::Result<TcpStream> {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}
