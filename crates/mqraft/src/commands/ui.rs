//! `mqraft ui`.
//!
//! A client with the cluster key has an operator's rights. So the page gets a token of its own, in the fragment of its
//! URL, which browsers send to no server.

use std::io::ErrorKind;

use clap::Args;
use daemon::exit::Failure;
use daemon::http::TIMEOUT;
use daemon::settings::{Connection, HttpSettings, Reader, UiFlags};
use host::interrupt::{Terminal, listen};
use mqraft_http::{Source, Token};
use raft_over_mqtt::config::Timeout;
use raft_over_mqtt::generate_cluster_key;
use tokio::signal::unix::SignalKind;

use crate::context::Context;
use crate::output;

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
        let layer = context.settings(self.flags.layer(), Reader::Client)?;
        let address = layer.http.as_deref();
        let http = HttpSettings::of(address.unwrap_or(USUAL), &layer)?;
        let connection = Connection::resolve(&layer)?;
        let mut settings = http.for_server(&connection)?;
        let mut fragment = String::new();
        if !http.has_token_files() {
            let drawn = generate_cluster_key()?.to_text();
            // Only the digits, so that the token does not look like a cluster key.
            let drawn = drawn.rsplit(':').next().unwrap_or_default();
            let token = Token::new(drawn).map_err(|error| Failure::usage(error.to_string()))?;
            (settings.token, fragment) = (Some(token), format!("#{drawn}"));
        }
        let terminal = Terminal::at_start();
        tokio::spawn(http.reload_tokens(&settings)?);
        let mut hangup = http
            .has_token_files()
            .then(|| listen(SignalKind::hangup()))
            .transpose()?;
        let client = connection
            .client(Timeout::each(TIMEOUT).or_longer())
            .await?;
        let source = Source::Client(client.clone());
        let opened = match mqraft_http::open_with(settings.clone(), source.clone()) {
            Err(error) if address.is_none() && error.kind() == ErrorKind::AddrInUse => {
                settings.address.set_port(0);
                mqraft_http::open_with(settings, source)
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
        // Where SIGHUP reloads tokens, it ends this process only once the terminal has gone.
        let terminal_gone = async {
            while let Some(hangup) = &mut hangup
                && hangup.recv().await.is_some()
            {
                if terminal.has_gone().await {
                    return;
                }
            }
            std::future::pending().await
        };
        tokio::select! {
            () = terminal_gone => {}
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        drop(door);
        client.close().await;
        Ok(())
    }
}
