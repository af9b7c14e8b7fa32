//! A change of its section, as the `mqraft run` of a node takes it. `config::notice` is the node's side.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use raft_over_mqtt::{Candidate, Kv};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::net::unix::pipe;

use super::config::Notice;
use super::settings::{Reviser, Settings};

/// How long the standbys wait for this machine's next `mqraft run`, on a fast link.
const RETURN: Duration = Duration::from_secs(10);

/// On a slow link they wait for so many commits: a session, the records, the resources and the queue take turns.
const RETURN_COMMITS: u32 = 15;

/// The node's notices.
pub(super) struct Revisions {
    lines: Lines<BufReader<pipe::Receiver>>,
    revise: Reviser,
}

impl Revisions {
    /// `None` unless a node has started this process.
    pub(super) fn listen(settings: &Settings) -> Option<Revisions> {
        let revise = settings.revise.clone()?;
        let stdin = io::stdin().as_fd().try_clone_to_owned().ok()?;
        let lines = BufReader::new(pipe::Receiver::from_owned_fd(stdin).ok()?).lines();
        Some(Revisions { lines, revise })
    }

    /// The next settings, of which the candidate has taken its part. `None` once the node has gone. Safe to cancel.
    pub(super) async fn next(&mut self, candidate: &Candidate, kv: &Kv) -> Option<Settings> {
        loop {
            let line = self.lines.next_line().await.ok()??;
            match serde_json::from_str(&line).ok()? {
                Notice::Replaced => {
                    candidate.announce_return(RETURN.max(RETURN_COMMITS * kv.commit_time()))
                }
                Notice::Revised(arguments) => match (self.revise)(&arguments) {
                    Ok(new) => {
                        new.candidacy
                            .iter()
                            .for_each(|it| candidate.reconfigure(it));
                        if new.checks.unfit_at_first().is_none() {
                            candidate.set_unfit(None);
                        }
                        return Some(new);
                    }
                    Err(failure) => {
                        tracing::error!("its new settings are not used: {}", failure.message)
                    }
                },
            }
        }
    }
}
