//! `mqraft ui`.
//!
//! A client with the cluster key has an operator's rights. So the page gets a token of its own, in the fragment of its
//! URL, which browsers send to no server.

use std::io::ErrorKind;

use clap::Args;
use mqraft_http::{Settings, Source, Token};
use raft_over_mqtt::{Timeout, WriteAccess, generate_cluster_key};
use tokio::signal::unix::SignalKind;

use crate::context::Context;
use crate::exit::Failure;
use crate::http::TIMEOUT;
use crate::interrupt::listen;
use crate::output;
use crate::settings::{Connection, HttpSettings, Reader, UiFlags};

/// The default address of `mqraft ui`. If a node has that port, any free port is taken.
const USUAL: &str = "127.0.0.1:7373";

/// Shows the cluster in a browser: serves its dashboard on this machine until interrupted.
#[derive(Args)]
pub(crate) struct Ui {
    #[command(flatten)]
    flags: UiFlags,
}

impl Ui {
    pub(crate) async fn run(self, context: &Context) -> Result<(), Failure> {
        let mut layer = context.settings(self.flags.layer(), Reader::Client)?;
        let (address, token_file) = (layer.http.take(), layer.http_token_file.take());
        let http = HttpSettings::of(address.as_deref().unwrap_or(USUAL), token_file.as_deref())?;
        let (token, fragment) = match http.token()? {
            Some(token) => (token, String::new()),
            None => {
                let drawn = generate_cluster_key()?.to_text();
                // Only the digits, so that the token does not look like a cluster key.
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
            context.format,
            || format!("Open {url}\nCtrl-C ends it."),
            || serde_json::json!({ "url": url }),
        )?;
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
}
