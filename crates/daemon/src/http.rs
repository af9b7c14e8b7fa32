//! The HTTP server of a node that was started with `--http`.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use host::escape::for_shell;
use host::interrupt::listen;
use integrations::WriteAccess;
use mqraft_http::{Connect, Door, Origin, ServerSettings, Source, Token};
use raft_over_mqtt::__private::input;
use raft_over_mqtt::RaftNode;
use raft_over_mqtt::config::Timeout;
use tokio::signal::unix::SignalKind;
use tokio::task::JoinSet;

use crate::exit::Failure;
use crate::settings::{Connection, HttpSettings, NodeSettings, places, read_key_file};

/// How long a request of the server to the cluster may take.
pub const TIMEOUT: Duration = Duration::from_secs(10);

/// How often to try an address that this machine does not have yet.
const RETRY: Duration = Duration::from_millis(500);

impl HttpSettings {
    /// The settings of a server that lets requests without the operators' token write nothing.
    pub fn for_server(&self, connection: &Connection) -> Result<ServerSettings, Failure> {
        let origin = |text: &String| {
            let origin = Origin::new(text);
            origin.map_err(|error| Failure::usage(format!("--http-allow-frame {text:?}: {error}")))
        };
        let [token, read_token] = self.tokens()?;
        Ok(ServerSettings {
            address: self.address,
            token,
            read_token,
            allow_frame: self
                .allow_frame
                .iter()
                .map(origin)
                .collect::<Result<_, _>>()?,
            access: WriteAccess::read_only(),
            cluster: connection.cluster.clone(),
            doctor: self.doctor(connection),
        })
    }

    /// The command that examines this process's brokers.
    fn doctor(&self, connection: &Connection) -> String {
        if let Some(file) = &self.config {
            let file = std::path::absolute(file).unwrap_or_else(|_| file.clone());
            return format!(
                "mqraft doctor --config {}",
                for_shell(&file.to_string_lossy())
            );
        }
        let brokers = connection.mqtt.clone().split();
        let brokers: String = brokers
            .map(|one| format!(" --broker {}", for_shell(&one.url())))
            .collect();
        format!(
            "mqraft doctor{brokers} --cluster {}",
            for_shell(&connection.cluster)
        )
    }

    /// The operators' token and the one that only reads, as their files have them now.
    fn tokens(&self) -> Result<[Option<Token>; 2], Failure> {
        let read = |file: &Option<PathBuf>| file.as_deref().map(read_token).transpose();
        match [read(&self.token_file)?, read(&self.read_token_file)?] {
            [Some(one), Some(other)] if one == other => Err(Failure::usage(
                "--http-token-file and --http-read-token-file hold the same token, which would allow writes: give each its own",
            )),
            tokens => Ok(tokens),
        }
    }

    /// Reads the token files again at each SIGHUP, for the server with these settings.
    pub fn reload_tokens(
        &self,
        server: &ServerSettings,
    ) -> Result<impl Future<Output = ()> + use<>, Failure> {
        let listening = self.has_token_files().then(|| listen(SignalKind::hangup()));
        let (mut hangup, files) = (listening.transpose()?, self.clone());
        let in_use = [server.token.clone(), server.read_token.clone()];
        Ok(async move {
            while let Some(hangup) = &mut hangup
                && hangup.recv().await.is_some()
            {
                match files.tokens() {
                    Ok(read) => {
                        let pairs = in_use.iter().flatten().zip(read.iter().flatten());
                        pairs.for_each(|(in_use, read)| in_use.replace(read));
                        tracing::info!("HTTP tokens reloaded");
                    }
                    Err(failure) => tracing::error!(
                        "HTTP tokens not reloaded, the old ones stay in use: {}",
                        failure.message
                    ),
                }
            }
        })
    }

    /// Explains why the address could not be bound.
    pub fn cannot_listen(&self, why: &io::Error) -> Failure {
        let address = self.address;
        Failure::usage(format!("--http: cannot listen on {address}: {why}"))
    }
}

fn read_token(file: &Path) -> Result<Token, Failure> {
    let wrong = |why: String| Failure::usage(format!("the token file {}: {why}", file.display()));
    let text = input::read_secret(file);
    let text = text.map_err(|error| Failure::usage(format!("the token file: {error}")))?;
    if places::is_readable_by_all(file) {
        let file = file.display();
        tracing::warn!("every user of this machine can read {file}: chmod 600 {file}");
    }
    Token::new(&text).map_err(|error| wrong(error.to_string()))
}

/// The server of a node, which may still wait for its address. Ends when dropped.
pub(crate) struct Server {
    /// Holds the door once that is open, as the result of its task.
    _opening: JoinSet<Door>,
}

/// The settings that a node's server needs.
pub(crate) struct ForNode {
    http: HttpSettings,
    server: ServerSettings,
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
        let mut server = http.for_server(&connection)?;
        server.access = settings.requests.clone().unwrap_or(server.access);
        tokio::spawn(http.reload_tokens(&server)?);
        Ok(Some(ForNode {
            http,
            server,
            connection,
            key_file: settings.key_file.clone(),
            one_session: settings.one_session,
        }))
    }

    /// An address from DHCP or a VPN may come after the boot: the node does not wait for it.
    pub(crate) fn open(self, node: &RaftNode, name: &str) -> Result<Server, Failure> {
        let ForNode {
            http,
            server: settings,
            connection,
            key_file,
            one_session,
        } = self;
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
                let door = mqraft_http::open_with(settings.clone(), source.clone())?;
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
