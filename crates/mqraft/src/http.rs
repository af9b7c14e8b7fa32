//! The HTTP server: of a node that was started with `--http`, or of `mqraft ui`.

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mqraft_http::{Connect, Door, Settings, Source, Token};
use raft_over_mqtt::{RaftNode, Timeout, WriteAccess, generate_cluster_key, input};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

use crate::cli::Format;
use crate::exit::{Exit, Failure};
use crate::output;
use crate::settings::{Connection, HttpSettings, Layer, NodeSettings, places, read_key_file};

/// The default address of `mqraft ui`. If a node has that port, any free port is taken.
const USUAL: &str = "127.0.0.1:7373";

/// How long a request through `mqraft ui` may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// How often to try an address that this machine does not have yet.
const RETRY: Duration = Duration::from_millis(500);

impl HttpSettings {
    fn token(&self) -> Result<Option<Token>, Failure> {
        let Some(file) = &self.token_file else {
            return Ok(None);
        };
        let wrong =
            |why: String| Failure::usage(format!("the token file {}: {why}", file.display()));
        let text = input::read_text(file).map_err(|error| wrong(error.to_string()))?;
        if places::is_readable_by_all(file) {
            let file = file.display();
            tracing::warn!("every user of this machine can read {file}: chmod 600 {file}");
        }
        let token = Token::new(&text).map_err(|error| wrong(error.to_string()))?;
        Ok(Some(token))
    }

    fn cannot_listen(&self, why: &io::Error) -> Failure {
        let address = self.address;
        Failure::usage(format!("--http: cannot listen on {address}: {why}"))
    }
}

/// The server of a node, which may still wait for its address. Ends when dropped.
pub(crate) struct Server {
    /// Holds the door once that is open, as the result of its task.
    _opening: JoinSet<Door>,
}

/// What the server of a node needs of its settings.
pub(crate) struct ForNode {
    http: HttpSettings,
    access: Option<WriteAccess>,
    connection: Connection,
    key_file: Option<PathBuf>,
    one_session: bool,
}

impl ForNode {
    /// `None` if there is to be no server.
    pub(crate) fn of(settings: &NodeSettings) -> Result<Option<ForNode>, Failure> {
        let Some(http) = settings.http.clone() else {
            return Ok(None);
        };
        let mut connection = settings.connection.clone();
        connection.mqtt = connection.mqtt.beside()?;
        Ok(Some(ForNode {
            http,
            access: settings.requests.clone(),
            connection,
            key_file: settings.key_file.clone(),
            one_session: settings.one_session,
        }))
    }

    /// An address from DHCP or a VPN may come after the boot: the node does not wait for it.
    pub(crate) fn open(self, node: &RaftNode, name: &str) -> Result<Server, Failure> {
        let ForNode {
            http,
            access,
            connection,
            key_file,
            one_session,
        } = self;
        let settings = Settings {
            address: http.address,
            token: http.token()?,
            access: access.unwrap_or_else(WriteAccess::read_only),
            cluster: connection.cluster.clone(),
        };
        let connect: Connect = Arc::new(move || {
            let connection = connection.clone();
            Box::pin(async move { connection.client(Timeout::each(TIMEOUT).or_longer()).await })
        });
        let source = Source::Node {
            node: node.clone(),
            name: name.to_owned(),
            connect: (!one_session).then_some(connect),
            keys: Arc::new(move || Some(read_key_file(key_file.as_deref()?).ok()?.ring())),
        };
        let name = name.to_owned();
        let open = {
            let name = name.clone();
            move || {
                let door = mqraft_http::open(settings.clone(), source.clone())?;
                tracing::info!(node = name, "HTTP on http://{}", door.address());
                Ok::<_, io::Error>(door)
            }
        };
        let mut opening = JoinSet::new();
        match open() {
            Ok(door) => opening.spawn(std::future::ready(door)),
            Err(error) if error.kind() == ErrorKind::AddrNotAvailable => {
                let address = http.address.ip();
                tracing::warn!(
                    node = name,
                    "--http: this machine does not have the address {address}; the server starts when it does. If the address is wrong, correct --http"
                );
                opening.spawn(retry(open))
            }
            Err(error) => return Err(http.cannot_listen(&error)),
        };
        Ok(Server { _opening: opening })
    }
}

/// Tries until `open` succeeds, and logs each new obstacle once.
async fn retry<T>(mut open: impl FnMut() -> io::Result<T>) -> T {
    let mut obstacle = ErrorKind::AddrNotAvailable;
    loop {
        tokio::time::sleep(RETRY).await;
        match open() {
            Ok(opened) => return opened,
            Err(error) if error.kind() == obstacle => {}
            Err(error) => {
                obstacle = error.kind();
                tracing::warn!("--http: cannot listen yet: {error}; retrying");
            }
        }
    }
}

/// Shows a cluster until it is interrupted. A client with the cluster's key may do what an operator may:
/// the page gets a token of its own, in the part of its address that browsers send to no server.
pub(crate) async fn ui(mut layer: Layer, format: Format) -> Result<(), Failure> {
    let (address, token_file) = (layer.http.take(), layer.http_token_file.take());
    let http = HttpSettings::of(address.as_deref().unwrap_or(USUAL), token_file.as_deref())?;
    let (token, fragment) = match http.token()? {
        Some(token) => (token, String::new()),
        None => {
            let drawn = generate_cluster_key()?.to_text();
            // The key's digits alone: it is none of a cluster, and is not to look like one.
            let drawn = drawn.rsplit(':').next().unwrap_or_default();
            let token = Token::new(drawn).map_err(|error| Failure::usage(error.to_string()))?;
            (token, format!("#{drawn}"))
        }
    };
    let connection = Connection::resolve(&layer)?;
    let client = connection
        .client(Timeout::each(TIMEOUT).or_longer())
        .await?;
    let mut settings = Settings {
        address: http.address,
        token: Some(token),
        access: WriteAccess::read_only(),
        cluster: connection.cluster.clone(),
    };
    let source = Source::Client(client.clone());
    let opened = match mqraft_http::open(settings.clone(), source.clone()) {
        Err(error) if address.is_none() && error.kind() == ErrorKind::AddrInUse => {
            settings.address.set_port(0);
            mqraft_http::open(settings, source)
        }
        opened => opened,
    };
    let door = opened.map_err(|error| http.cannot_listen(&error))?;
    let url = format!("http://{}/{fragment}", door.address());
    output::answer(
        format,
        || format!("Open {url}\nCtrl-C ends it."),
        || serde_json::json!({ "url": url }),
    )?;
    let listen = |kind| {
        signal(kind).map_err(|error| {
            Failure::new(Exit::Stopped, format!("cannot listen to signals: {error}"))
        })
    };
    let (mut interrupt, mut terminate) = (
        listen(SignalKind::interrupt())?,
        listen(SignalKind::terminate())?,
    );
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    drop(door);
    client.close().await;
    Ok(())
}

#[cfg(test)]
mod tests {
    #[tokio::test]
    async fn an_address_is_tried_until_it_can_be_had() {
        use std::io::ErrorKind::{AddrInUse, AddrNotAvailable};
        let mut results = [Err(AddrNotAvailable.into()), Err(AddrInUse.into()), Ok(7)].into_iter();
        let opened = super::retry(|| results.next().expect("no try after a success"));
        assert_eq!(opened.await, 7);
    }
}
