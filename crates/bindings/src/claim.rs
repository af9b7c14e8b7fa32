//! Claims, which are held and can be lost: leadership, a lock, an election that was won.
//!
//! A task holds it until it is released. So a hand-over of the lead waits for the work that it protects, even
//! though the language that does the work never holds the claim itself.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use raft_over_mqtt::__private::{FINISH_TIMEOUT, Running, Watchdog, WorkState};
use raft_over_mqtt::coordination::Held;
use raft_over_mqtt::service::{Candidate, ServiceClaim};
use raft_over_mqtt::{Error, Leadership};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use crate::candidate::Turn;
use crate::closing::Notice;
use crate::signals::Working;
use crate::stall::Stall;

/// How long a release waits until the other candidates have been told its reason.
const FAREWELL: Duration = Duration::from_millis(500);

type Released = oneshot::Sender<Result<(), Error>>;

/// A claim that a task holds. Dropped, it is released soon.
pub(crate) struct Claim {
    token: u64,
    lost: watch::Sender<bool>,
    release: oneshot::Sender<Released>,
    holding: Weak<dyn Holding>,
    will_release: Arc<AtomicBool>,
    candidate: Option<Candidate>,
    /// Watches the work under a lock or an election. A leadership has its node's.
    watchdog: Option<(Watchdog, Stall)>,
    /// Tells when the lease of a lock or an election has ended.
    lease_end: Option<watch::Receiver<bool>>,
    /// Set once the program runs work that ends with a release.
    running: OnceLock<(Option<Running>, Working)>,
}

/// The leadership or place that the task holds. It knows by the clock whether it is lost, also before a timer of the task runs.
trait Holding: Send + Sync {
    fn is_held(&self) -> bool;

    fn leadership(&self) -> Option<&Leadership> {
        None
    }
}

impl Holding for Leadership {
    fn is_held(&self) -> bool {
        Leadership::is_held(self)
    }

    fn leadership(&self) -> Option<&Leadership> {
        Some(self)
    }
}

impl Holding for ServiceClaim {
    fn is_held(&self) -> bool {
        Held::is_held(self)
    }
}

impl Claim {
    pub(crate) fn on_lead(leadership: Leadership) -> Claim {
        let token = leadership.token().0;
        let leadership = Arc::new(leadership);
        let holding = Arc::downgrade(&leadership);
        let (claim, lost, release) = Claim::new(token, holding);
        let will_release = Arc::clone(&claim.will_release);
        tokio::spawn(async move {
            let overtime = pending_if(&will_release);
            let asked = until_released(leadership.lost(), overtime, &lost, release).await;
            drop(taken(leadership).await);
            answer(asked, Ok(()));
        });
        claim
    }

    /// Once `hung` ends, the place is given up as soon as no work runs under it.
    pub(crate) fn on_place(
        held: ServiceClaim,
        mut turn: Option<Turn>,
        notice: Notice,
        watchdog: (Watchdog, Stall),
        hung: impl Future<Output = ()> + Send + 'static,
    ) -> Claim {
        let token = held.token().value();
        let held = Arc::new(held);
        let holding = Arc::downgrade(&held);
        let (mut claim, lost, release) = Claim::new(token, holding);
        claim.candidate = turn.as_ref().map(|turn| turn.candidate.clone());
        let (has_ended, lease_end) = watch::channel(false);
        (claim.watchdog, claim.lease_end) = (Some(watchdog), Some(lease_end));
        let will_release = Arc::clone(&claim.will_release);
        let candidate = claim.candidate.clone();
        tokio::spawn(async move {
            let losing = async {
                tokio::select! {
                    () = held.lost() => {}
                    () = notice.given() => {}
                }
                // After a loss the candidate may stand again at once; after a dismissal only once it has released.
                turn.take_if(|_| !held.is_held());
            };
            let overtime = async {
                if will_release.load(Ordering::Relaxed) {
                    held.ended().await;
                }
            };
            let unattended = async {
                tokio::select! {
                    () = notice.given() => {}
                    () = hung => candidate.iter().for_each(|it| it.crashed("its event loop hung")),
                }
                lost.send_replace(true);
                pending_if(&will_release).await;
            };
            let ending = async {
                held.ended().await;
                has_ended.send_replace(true);
                std::future::pending().await
            };
            let asked = tokio::select! {
                biased;
                never = ending => never,
                asked = until_released(losing, overtime, &lost, release) => asked,
                () = unattended => None,
            };
            lost.send_replace(true);
            if let Some(turn) = &turn {
                let _ = timeout(FAREWELL, turn.candidate.shut_down()).await;
            }
            // Its session has nothing else: dropped with it, it ends.
            let held = taken(held).await;
            // A lost claim has nothing to release: no request is sent, which an outage would delay.
            let released = match held.is_held() {
                true => held.release().await,
                false => Err(Error::NoSuchLease),
            };
            let is_gone = matches!(released, Err(Error::NoSuchLease)) || notice.is_given();
            answer(asked, if is_gone { Ok(()) } else { released });
        });
        claim
    }

    fn new(
        token: u64,
        holding: Weak<dyn Holding>,
    ) -> (Claim, watch::Sender<bool>, oneshot::Receiver<Released>) {
        let is_lost = watch::Sender::new(false);
        let (release, released) = oneshot::channel();
        let claim = Claim {
            token,
            lost: is_lost.clone(),
            release,
            holding,
            will_release: Arc::default(),
            candidate: None,
            watchdog: None,
            lease_end: None,
            running: OnceLock::new(),
        };
        (claim, is_lost, released)
    }

    pub(crate) fn token(&self) -> u64 {
        self.token
    }

    /// Calls `get` if this is a leadership that has not been released.
    pub(crate) fn of_leadership<T>(&self, get: impl FnOnce(&Leadership) -> T) -> Option<T> {
        self.holding.upgrade()?.leadership().map(get)
    }

    /// Whether it is certainly held at this moment.
    pub(crate) fn is_held(&self) -> bool {
        let is_held = |holding: Arc<dyn Holding>| holding.is_held();
        !*self.lost.borrow() && self.holding.upgrade().is_some_and(is_held)
    }

    /// The program releases it after its work. Nothing but the end of the lease passes it on before.
    pub(crate) fn will_release(&self) {
        self.will_release.store(true, Ordering::Relaxed);
        self.running.get_or_init(|| (self.watch(), Working::new()));
    }

    fn watch(&self) -> Option<Running> {
        let Some((watchdog, stall)) = &self.watchdog else {
            return self.of_leadership(Leadership::running);
        };
        let (holding, lost, stall) = (self.holding.clone(), self.lost(), stall.clone());
        Some(watchdog.watch(Arc::new(
            move || match holding.upgrade().is_some_and(|it| it.is_held()) {
                true => WorkState::Covered {
                    is_stalled: stall.lasts(),
                    is_awaited: *lost.borrow(),
                },
                false => WorkState::Uncovered,
            },
        )))
    }

    /// Counts against a candidate, unless the loss of the claim may be the cause. The error's text may hold a secret, and
    /// is not passed on.
    pub(crate) fn crashed(&self) {
        if let Some(candidate) = self.candidate.as_ref().filter(|_| self.is_held()) {
            candidate.crashed("its program failed");
        }
    }

    /// Tells when it is lost or given back.
    pub(crate) fn lost(&self) -> watch::Receiver<bool> {
        self.lost.subscribe()
    }

    /// Tells when the lease of a lock or an election ends. A leadership has none.
    pub(crate) fn lease_end(&self) -> Option<watch::Receiver<bool>> {
        match self.lease_end.as_ref()? {
            // After a pause of the process, the clock knows it before any timer does.
            _ if !self.holding.upgrade().is_some_and(|it| it.is_held()) => {
                Some(watch::channel(true).1)
            }
            end => Some(end.clone()),
        }
    }

    /// Tells its work to stop. It is held until it is released.
    pub(crate) fn interrupt(&self) {
        self.lost.send_replace(true);
    }

    pub(crate) async fn release(self) -> Result<(), Error> {
        drop(self.running);
        let (released, done) = oneshot::channel();
        if self.release.send(released).is_err() {
            return Ok(());
        }
        done.await.unwrap_or(Ok(()))
    }
}

async fn pending_if(flag: &AtomicBool) {
    if flag.load(Ordering::Relaxed) {
        std::future::pending().await
    }
}

/// The holding itself, as soon as no caller is asking whether it is held.
async fn taken<T>(mut holding: Arc<T>) -> T {
    loop {
        match Arc::try_unwrap(holding) {
            Ok(holding) => return holding,
            Err(shared) => holding = shared,
        }
        tokio::task::yield_now().await;
    }
}

/// Waits until the claim is to be released, and tells of its loss meanwhile. A program may well forget what is lost:
/// after the time that it has to stop its work, and after `overtime`, it holds nothing any more.
async fn until_released(
    losing: impl Future<Output = ()>,
    overtime: impl Future<Output = ()>,
    is_lost: &watch::Sender<bool>,
    mut release: oneshot::Receiver<Released>,
) -> Option<Released> {
    let asked = tokio::select! {
        () = losing => {
            is_lost.send_replace(true);
            let forgotten = async {
                tokio::time::sleep(FINISH_TIMEOUT).await;
                overtime.await;
            };
            tokio::select! {
                asked = release => asked,
                () = forgotten => return None,
            }
        }
        asked = &mut release => asked,
    };
    is_lost.send_replace(true);
    asked.ok()
}

fn answer(asked: Option<Released>, released: Result<(), Error>) {
    if let Some(asked) = asked {
        // The caller may have given up.
        let _ = asked.send(released);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Expires(AtomicBool);

    impl Holding for Expires {
        fn is_held(&self) -> bool {
            !self.0.load(Ordering::Relaxed)
        }
    }

    /// After a pause of the process its timers are late: what they would tell counts at once.
    #[test]
    fn what_has_expired_is_not_held_though_no_task_has_told_it() {
        let holding = Arc::new(Expires(AtomicBool::new(false)));
        let weak = Arc::downgrade(&holding);
        let (claim, is_lost, _release) = Claim::new(7, weak);
        assert!(claim.is_held());
        holding.0.store(true, Ordering::Relaxed);
        assert!(!claim.is_held());
        holding.0.store(false, Ordering::Relaxed);
        is_lost.send_replace(true);
        assert!(!claim.is_held());
    }
}
