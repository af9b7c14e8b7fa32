//! A candidate of a service, as another language makes and holds it; and elections of a program that hangs.

use std::sync::Arc;

use integrations::Data;
use raft_over_mqtt::__private::{Outage, Progress, Queue};
use raft_over_mqtt::Error;
use raft_over_mqtt::kv::Kv;
use raft_over_mqtt::service::{
    Candidacy, Candidate, DEFAULT_PRIORITY, ServiceClaim, ServiceContender,
};
use serde::Deserialize;
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::data::Millis;
use crate::failure::Failure;
use crate::handles::Access;
use crate::stall::Stall;

/// The options of a candidate, as in [`Candidacy`].
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct CandidateOptions {
    machine: Data,
    priority: Option<u32>,
    failback: Option<Millis>,
    permanent: Option<bool>,
}

/// A candidate. Its state is that of one session, so its campaigns take turns.
#[derive(Clone)]
pub(crate) struct Entrant {
    pub(crate) candidate: Candidate,
    turns: Arc<Mutex<()>>,
}

/// A candidate from the start of a campaign until its claim has ended.
pub(crate) struct Turn {
    pub(crate) candidate: Candidate,
    _guard: OwnedMutexGuard<()>,
}

impl Entrant {
    pub(crate) fn new(options: CandidateOptions) -> Result<Entrant, Failure> {
        let machine = std::str::from_utf8(&options.machine.0).ok();
        let Some(machine) = machine.filter(|machine| Queue::check_name(machine).is_ok()) else {
            let why =
                "a candidate's value names its machine: 1 to 256 bytes of text, without a slash";
            return Err(Failure::option(why));
        };
        let mut candidacy = Candidacy::new(machine);
        candidacy.priority = options.priority.unwrap_or(DEFAULT_PRIORITY);
        candidacy.failback = options.failback.map(|time| time.0);
        candidacy.is_permanent = options.permanent.unwrap_or_default();
        Ok(Entrant {
            candidate: Candidate::new(candidacy),
            turns: Arc::default(),
        })
    }

    /// Waits until no other campaign or claim has this candidate.
    pub(crate) async fn turn(self) -> Turn {
        Turn {
            candidate: self.candidate,
            _guard: self.turns.lock_owned().await,
        }
    }
}

/// Takes a failure after which a request keeps trying.
pub(crate) type Warn<'a> = &'a (dyn Fn(Failure) + Sync);

/// Waits until the election is won. While the program hangs it stays out of the queue. With `client` it outlasts all
/// transient failures and warns of them.
pub(crate) async fn stand(
    mut contender: ServiceContender,
    stall: &Stall,
    client: Option<(&Access, Warn<'_>)>,
) -> Result<ServiceClaim, Failure> {
    loop {
        stall.ended().await;
        let winning = async {
            match client {
                Some((access, warn)) => next_with_warnings(&mut contender, access, warn).await,
                None => Ok(contender.next().await?),
            }
        };
        tokio::select! {
            biased;
            () = stall.begun() => {}
            held = winning => return held,
        }
    }
}

/// [`ServiceContender::next`] for a client, which has no log that would say why it never wins. Each reason is reported once
/// for an outage, and then rarely.
async fn next_with_warnings(
    contender: &mut ServiceContender,
    access: &Access,
    warn: Warn<'_>,
) -> Result<ServiceClaim, Failure> {
    let mut outage = Outage::default();
    loop {
        let step = match contender.step().await {
            Ok(Progress::Held(held)) => return Ok(held),
            Ok(_) => Ok(()),
            Err(Error::NoSuchLease) => continue,
            Err(error) if error.is_transient() => Err(error.into()),
            Err(error) => return Err(error.into()),
        };
        match access.explain(step).await {
            Ok(()) => outage.end(),
            Err(mut failure) => {
                if let Some(message) = outage.tell(&failure.message) {
                    failure.message = format!("the election keeps waiting: {message}");
                    warn(failure);
                }
            }
        }
    }
}

/// Waits until the winner's program hangs while another candidate waits. With no other, ending its work gains nothing.
pub(crate) async fn must_give_way(kv: Kv, election: String, stall: Stall) {
    loop {
        stall.begun().await;
        if kv.has_standby(&election).await && stall.lasts() {
            return;
        }
        stall.pause().await;
    }
}
