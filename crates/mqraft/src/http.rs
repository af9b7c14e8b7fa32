//! The HTTP server of a node that was started with `--http`.

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mqraft_http::{Connect, Door, Settings, Source, Token};
use raft_over_mqtt::{RaftNode, Timeout, WriteAccess, input};
use tokio::task::JoinSet;

use crate::exit::Failure;
use crate::settings::{Connection, HttpSettings, NodeSettings, places, read_key_file};

/// How long a request of the server to the cluster may take.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// How often to try an address that this machine does not have yet.
const RETRY: Duration = Duration::from_millis(500);

impl HttpSettings {
    pub(crate) fn token(&self) -> Result<Option<Token>, Failure> {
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

    pub(crate) fn cannot_listen(&self, why: &io::Error) -> Failure {
        let address = self.address;
        Failure::usage(format!("--http: cannot listen on {address}: {why}"))
    }
}

/// The server of a node, which may still wait for its address. Ends when dropped.
pub(crate) struct Server {
    /// Holds the door once that is open, as the result of its task.
    _opening: JoinSet<Door>,
}

/// The settings that a node's server needs.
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
