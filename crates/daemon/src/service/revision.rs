//! A change of its section, as the `mqraft run` of a node takes it. `config::notice` is the node's side.

use std::sync::Arc;
use std::time::Duration;

use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::service::Candidate;

use super::config::Notice;
use super::resolver::Resolver;
use super::settings::{Reviser, Settings};

/// How long the standbys wait for this machine's next `mqraft run`, on a fast link.
const RETURN: Duration = Duration::from_secs(10);

/// On a slow link they wait for so many commits: a session, the records, the resources and the queue take turns.
const RETURN_COMMITS: u32 = 15;

/// The node's notices.
pub(super) struct Revisions {
    resolver: Arc<Resolver>,
    revise: Reviser,
}

impl Revisions {
    /// `None` unless a node has started this process.
    pub(super) fn listen(settings: &Settings) -> Option<Revisions> {
        Some(Revisions {
            resolver: settings.resolver.clone()?,
            revise: settings.revise.clone()?,
        })
    }

    /// The next settings, of which the candidate has taken its part. `None` once the node has gone. Safe to cancel.
    pub(super) async fn next(&mut self, candidate: &Candidate, kv: &Kv) -> Option<Settings> {
        loop {
            match self.resolver.parent.next_notice().await? {
                Notice::EnvFile(..) => {}
                Notice::Replaced => announce_return(candidate, kv),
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

/// Asks the standbys to wait for the process that takes the place of this one.
pub(super) fn announce_return(candidate: &Candidate, kv: &Kv) {
    candidate.announce_return(RETURN.max(RETURN_COMMITS * kv.commit_time()));
}
