//! Questions of commands to the node on this machine. They change nothing.

use std::io;
use std::path::Path;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::net::UnixStream;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;

use super::child::Setup;
use super::control::{self, Target};
use super::notice;
use crate::settings::read_file;

const PURPOSE: &str = "mqraft-query";

/// A question to the node on this machine.
#[derive(Serialize, Deserialize)]
pub enum Query {
    /// Examines all sections of the file. The answer is a `Result<Vec<Checked>, String>`.
    Check,
    /// The same for the section of this service alone.
    CheckOne(String),
    /// Reads a service's output from this position on. The answer is a `Piece`, or `null` if the node keeps none.
    Output {
        /// The service's name.
        service: String,
        /// The position from which to read.
        from: u64,
    },
}

/// `None` if no node runs with this file, or if it does not answer this user.
pub async fn ask<T: DeserializeOwned>(file: &Path, query: &Query) -> Option<T> {
    let mut node = control::connect(PURPOSE, Target::File(file)).await.pop()?;
    notice::send(&mut node, query).await.ok()?;
    control::receive(&mut node).await
}

/// Returns the process id of the node that runs with this file.
pub async fn process(file: &Path) -> Option<i32> {
    let node = control::connect(PURPOSE, Target::File(file)).await.pop()?;
    node.peer_cred().ok()?.pid()
}

/// Answers until this process ends.
pub(super) fn serve(setup: Arc<Setup>) -> io::Result<()> {
    let listener = control::listen(PURPOSE, &setup.file)?;
    tokio::spawn(async move {
        loop {
            if let (caller, true) = control::accept(&listener).await {
                tokio::spawn(answer(caller, Arc::clone(&setup)));
            }
        }
    });
    Ok(())
}

async fn answer(mut caller: UnixStream, setup: Arc<Setup>) -> Option<()> {
    match control::receive(&mut caller).await? {
        Query::Output { service, from } => {
            let piece = setup
                .buffers()
                .get(&service)
                .and_then(|it| it.read(from).ok());
            notice::send(&mut caller, &piece).await.ok()
        }
        query @ (Query::Check | Query::CheckOne(_)) => {
            // On another thread: the claims of the running services are renewed on this one.
            let check = move || {
                let mut file = read_file(&setup.file)?;
                if let Query::CheckOne(name) = query {
                    file.services.retain(|it| it.name == name);
                }
                Handle::current().block_on(setup.define_strictly(&file, &[]))
            };
            let checked = spawn_blocking(check).await.ok()?;
            let checked = checked.map(|(_, checked)| checked).map_err(|it| it.message);
            notice::send(&mut caller, &checked).await.ok()
        }
    }
}
