//! The one task that runs a node: waits, lets the pure node think, and carries out what it says.
//!
//! ```text
//!  broker ─► events ─┐                                   ┌─► publisher ─► broker
//!  disk ───► written ├─► inputs ─► Replica::step ─► effects ├─► writer ─► disk
//!  callers ► commands┘        (all that waits, at once)   └─► answers, status, presence
//! ```
//!
//! Everything that has arrived is taken in one step, so that what came together is answered
//! together: one append, one sync, one acknowledgement.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use mqtt::rt::spawn_blocking;
use raft::Time;
use replica::{
    Availability, Backlog, Bequest, Effect, Environment, Event, FrameError, Input, KeyRing,
    LeaderTask, Link, Name, Operation, PairEvent, Publish, Refused, Replica, RequestError,
    SessionPlan, StopReason, Token, Trouble,
};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use crate::boxed::unblock;
use crate::clock;
use crate::direct::paths::DirectPaths;
use crate::error::{Error, Result};
use crate::fence_command::Fence;
use crate::files::side_files::SideFile;
use crate::kv::callers::Callers;
use crate::kv::command::{Ask, Command, TaskEnds};
use crate::kv::watchers::Watchers;
use crate::log::once::LoggedOnce;
use crate::log::{self, ClusterLog, Log, Seen};
use crate::metrics::{CommitTimer, Metrics};
use crate::node::leadership::FINISH_TIMEOUT;
use crate::node::shared::Shared;
use crate::runtime::broker_sessions::{self, BrokerSessions};
use crate::runtime::from_clients::FromClients;
use crate::runtime::integrations::Integrations;
use crate::runtime::resume_file::ResumeFile;
use crate::runtime::status_publisher::{StatusPublisher, View};
use crate::runtime::system_state;
use crate::runtime::writer::{Writer, Written};
use crate::tenure::Leases;

/// How many inputs are taken in one step: bounds how long a burst delays the first answer.
const MAX_INPUTS: usize = 256;

/// How long work that has had its time to finish may take to be dropped.
const CANCEL_TIME: Duration = Duration::from_millis(500);

/// With so many answers waiting for the broker, one that has gone over a direct path is not sent there as well.
const BROKER_BEHIND: usize = 8;

pub(crate) struct Driver {
    pub(crate) replica: Replica,
    pub(crate) sessions: BrokerSessions,
    pub(crate) direct: Option<DirectPaths>,
    pub(crate) writer: Writer,
    pub(crate) written: mpsc::UnboundedReceiver<Written>,
    pub(crate) resume_file: Option<ResumeFile>,
    pub(crate) fence: Option<Fence>,
    pub(crate) commands: mpsc::Receiver<Command>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) plan: SharedPlan,
    pub(crate) integrations: Integrations,
    pub(crate) log: Log,
    pub(crate) cluster_log: ClusterLog,
    /// The warning about a volatile data directory. A node of `elect` has nothing to lose until it stores keys.
    pub(crate) volatile: Option<String>,
    /// Whether this is a node of `elect` that has not yet seen a user's key.
    pub(crate) awaits_keys: bool,
    /// Why this node takes no writes of user keys from its program.
    pub(crate) refusal_of_keys: Option<String>,
    pub(crate) state: DriverState,
}

/// How a node ended.
pub(crate) struct End {
    pub(crate) result: Result<()>,
    /// The callers' commands, for a node that takes this one's place.
    pub(crate) commands: mpsc::Receiver<Command>,
    /// The node whose cluster the new node is to join, and what the new node inherits.
    pub(crate) successor: Option<(Name, Bequest)>,
    /// The state is to be kept for the operator before that.
    pub(crate) keeps_state: bool,
}

/// The will and subscriptions of a new session, for the task that connects.
#[derive(Clone)]
pub(crate) struct SharedPlan(Arc<Mutex<SessionPlan>>);

impl SharedPlan {
    pub(crate) fn new(plan: SessionPlan) -> SharedPlan {
        SharedPlan(Arc::new(Mutex::new(plan)))
    }

    pub(crate) fn current(&self) -> SessionPlan {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    fn set(&self, plan: SessionPlan) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = plan;
    }
}

/// The driver's state between steps.
#[derive(Default)]
pub(crate) struct DriverState {
    inputs: Vec<Input>,
    from_clients: FromClients,
    callers: Callers,
    /// Callers that wait for the end of the next step.
    woken_by: Vec<oneshot::Sender<()>>,
    /// Callers that wait for the end of a poll of all nodes.
    polled_by: Vec<oneshot::Sender<status::ClusterFacts>>,
    watchers: Watchers,
    tasks: BTreeMap<Token, (Token, TaskEnds)>,
    last_token: u64,
    logged_warnings: LoggedOnce,
    commit_timer: CommitTimer,
    /// The last known leader, for the count of changes.
    last_leader: Option<String>,
    publisher: StatusPublisher,
    /// When the present step was due at the latest.
    wake_at: Option<Time>,
    timer: clock::Timer,
    /// The last turn did not wait, since its deadline had passed: never two in a row, so that a deadline that
    /// stays due leaves time for others.
    was_due: bool,
    /// The keys have changed to these, so the sessions to come need a new plan.
    new_keys: Option<KeyRing>,
    stopping: bool,
    /// Asks the init system whether the machine is shutting down. The node leaves once it knows.
    init_query: Option<JoinHandle<bool>>,
    /// A shutdown waits until this time for work to finish. It stays set afterwards, so that no work begins again.
    finish_by: Option<Time>,
    /// The node's cluster has ended in favour of this node's.
    successor: Option<Name>,
    /// The state is to be kept for the operator then.
    keeps_state: bool,
    /// No handle is left that could ask for anything.
    abandoned: bool,
    /// The lead is being handed over, and work that can be cancelled has until this time to finish.
    relinquish_by: Option<Time>,
    /// The log has said that the nodes use several broker processes.
    has_several_brokers: bool,
}

impl Driver {
    /// Runs the node until it is shut down, or must stop.
    pub(crate) async fn run(mut self) -> End {
        let result = loop {
            if let Err(error) = self.turn().await {
                break Err(error);
            }
            if self.state.successor.is_some() || self.state.stopping && self.replica.has_stopped() {
                break Ok(());
            }
        };
        self.close(&result).await;
        // Dropping the writer waits for the disk.
        let writer = self.writer;
        let _ = unblock(move || drop(writer)).await;
        // Told to stop, it does; its cluster ends when it is started again.
        let successor = self
            .state
            .successor
            .filter(|_| !self.state.stopping && self.state.finish_by.is_none());
        if successor.is_some() {
            self.state.watchers.end();
        }
        let successor = successor.map(|other| {
            let bequest = self.replica.bequest(&other);
            (other, bequest)
        });
        End {
            result,
            commands: self.commands,
            successor,
            keeps_state: self.state.keeps_state,
        }
    }

    /// Waits for something to happen, and sees it through.
    async fn turn(&mut self) -> Result<()> {
        self.wait().await?;
        self.gather()?;
        self.follow_work();
        self.follow_brokers();
        if self.state.finish_by.is_some() && !self.state.stopping {
            self.shut_down();
        }
        let mut inputs = std::mem::take(&mut self.state.inputs);
        self.state.watchers.next_step();
        let now = clock::now();
        if let Some(due) = self.state.wake_at.take() {
            self.cluster_log.stalled(now.since(due), now);
        }
        if let Some(direct) = &mut self.direct {
            // First, so that the handshakes of this step have the new addresses.
            inputs.splice(..0, direct.changes(self.sessions.links.round_trip()));
        }
        let cancel = self.state.callers.gone().map(Input::Cancel);
        let inputs = cancel.into_iter().chain(inputs);
        let effects = self.replica.step(inputs, self.environment());
        if let Some(direct) = &mut self.direct {
            direct.learn(&mut self.replica);
        }
        if let Some(raft) = self.replica.raft() {
            let commits = &self.shared.counters.commits;
            self.state.commit_timer.look(raft, now, commits);
        }
        // A claim that is withdrawn or shortened must be so before anyone is told why.
        self.shared.set_leases(self.leases());
        if let Some(file) = &mut self.resume_file {
            file.store(self.replica.resumption());
        }
        self.shared.set_cluster_id(self.replica.cluster_id());
        self.shared.renewals.schedule().gatherings = self.replica.gatherings();
        self.shared.commit_time.set(self.replica.commit_time());
        self.cluster_log.campaign_timeout = self.replica.campaign_timeout();
        if let Some(ring) = self.state.new_keys.take() {
            self.plan.set(self.replica.session_plan());
            if let Some(direct) = &mut self.direct {
                direct.set_keys(ring, self.replica.session_plan());
            }
            self.log.info("cluster keys changed");
        }
        self.sessions.repeat_as_leader(&self.replica);
        self.sessions.links.expect_load(
            self.replica.expects_slow_broker(),
            self.replica.read_pause(),
        );
        // Counted before the pending requests fail, so that their callers know to ask again.
        let retires = |effect| matches!(effect, &Effect::Event(Event::Retired(_)));
        if !self.state.stopping && effects.iter().any(retires) {
            self.shared.clusters_left.fetch_add(1, Ordering::Relaxed);
        }
        if self.awaits_keys && !self.replica.store().is_free_of_user_keys() {
            self.awaits_keys = false;
            self.writer.replace(SideFile::HasKeys, Default::default());
            if let Some(warning) = &self.volatile {
                self.log.warn(warning);
            }
        }
        self.carry_out(effects).await?;
        let integrations = self.integrations.step(
            &self.replica,
            &mut self.state.inputs,
            &self.sessions.links,
            &self.shared,
            &self.log,
            self.state.stopping,
        );
        if integrations {
            self.state.publisher.mark_changed();
        }
        self.relinquish();
        let (publisher, mut view) = self.publisher();
        publisher.publish(&mut view);
        if !self.state.polled_by.is_empty() && !self.replica.is_polling() {
            let facts = status::ClusterFacts::of_node(&self.replica);
            for caller in self.state.polled_by.drain(..) {
                let _ = caller.send(facts.clone());
            }
        }
        for caller in self.state.woken_by.drain(..) {
            let _ = caller.send(());
        }
        Ok(())
    }

    fn leases(&self) -> Leases {
        let (leading, finishing) = (self.replica.lease(), self.replica.finishing_lease());
        let exclusive = leading.or(finishing);
        let is_in_time = |limit: Option<Time>| limit.is_none_or(|at| clock::now() < at);
        let (leading, finishing) = match self.state.finish_by {
            None => (
                leading,
                finishing.filter(|_| is_in_time(self.state.relinquish_by)),
            ),
            limit => (
                None,
                exclusive.filter(|_| !self.state.stopping && is_in_time(limit)),
            ),
        };
        Leases {
            leading,
            finishing,
            exclusive,
        }
    }

    /// Leaves the cluster once the work has finished. A node without a successor would otherwise cut it off.
    fn shut_down(&mut self) {
        let now = clock::now();
        let is_busy = self.shared.watchdog.is_busy();
        if is_busy || !self.shared.finishers.is_closed() {
            let finish_by = *self.state.finish_by.get_or_insert(now + FINISH_TIMEOUT);
            if is_busy || now < finish_by {
                return;
            }
        }
        self.shared.work().history.on_stopping();
        self.follow_work();
        self.state.stopping = true;
        if self.replica.heeds_system_state() {
            self.state
                .init_query
                .get_or_insert_with(|| spawn_blocking(system_state::is_stopping));
        } else {
            self.leave(false);
        }
    }

    fn leave(&mut self, is_system_stopping: bool) {
        self.state.init_query = None;
        if is_system_stopping {
            self.state.inputs.push(Input::SystemStopping);
        }
        self.state.inputs.push(Input::Leave);
    }

    fn environment(&self) -> Environment {
        let (now, suspended) = clock::now_and_suspended();
        let (messages, bytes) = self.sessions.links.backlog();
        Environment {
            now,
            suspended,
            wall_clock: clock::since_epoch(),
            backlog: Backlog { messages, bytes },
        }
    }

    /// Passes on that the nodes use several broker processes, and logs it however the node has learned that.
    fn follow_brokers(&mut self) {
        let is_known = self.replica.has_several_brokers();
        if !is_known && self.shared.has_several_brokers.load(Ordering::Relaxed) {
            self.state.inputs.push(Input::SeveralBrokers);
        }
        if is_known && !std::mem::replace(&mut self.state.has_several_brokers, true) {
            // A node that takes this one's place in the process has to know too.
            self.shared
                .has_several_brokers
                .store(true, Ordering::Relaxed);
            self.log.warn(
                "the nodes use several broker processes, across a bridge or in a broker cluster. So a node leads only while a majority \
                 of the online nodes backs it, and one of two cannot replace the other after a power cut. Set `replicas` to the number of nodes, \
                 or give all the same broker. A consumer needs all nodes on the same end of a bridge. See docs/production.md",
            );
        }
    }

    /// Passes on a change in the program's fitness to lead.
    fn follow_work(&mut self) {
        let (work, now) = (self.shared.work(), clock::now());
        let (availability, interest) = (work.availability(now), work.history.interest(now));
        let summary = work.summary(now);
        drop(work);
        if summary != *self.replica.work() {
            // First, so that a status request of this step gets the latest figures.
            self.state.inputs.insert(0, Input::SetWork(summary));
        }
        if interest != self.replica.interest() {
            self.state.inputs.push(Input::SetInterest(interest));
        }
        if availability == self.replica.availability() {
            return;
        }
        self.state.inputs.push(Input::SetAvailability(availability));
        self.state.publisher.mark_changed();
        let log = &self.log;
        match availability {
            Availability::Ready => log.info("this node is a candidate for leader again"),
            Availability::SteppedDown => {
                log.info("stepped down: for a while this node leads only if no other can");
            }
            Availability::BackingOff if matches!(self.replica.availability(), Availability::Ready | Availability::Unresponsive) => {
                log.warn("the work has failed, hung or crashed lately: for a while this node leads only if no other can");
            }
            Availability::BackingOff => log.info("backing off: for a while this node leads only if no other can"),
            Availability::Unresponsive => log.info("the program's event loop hangs: this node leads only if no other can"),
            Availability::PartlyFailed => log.warn("a part of the work has failed: this node leads only if no other can do more"),
            Availability::Failed => {
                log.warn("the leader's work has failed: this node leads only if no other can");
            }
            Availability::Stalled => log.warn(
                "the leader's work has blocked its thread for longer than the stall timeout: this node hands over once the work has returned",
            ),
        }
    }

    async fn wait(&mut self) -> Result<()> {
        if !self.state.inputs.is_empty() {
            return Ok(());
        }
        if !self.state.from_clients.is_empty() {
            // The sessions bring what came meanwhile.
            tokio::task::yield_now().await;
            return Ok(());
        }
        let wake_at = self.next_wake();
        let now = clock::now();
        let is_due = wake_at.is_some_and(|at| at <= now);
        self.state.was_due = is_due && !self.state.was_due;
        if self.state.was_due {
            // A timer takes up to a millisecond. The sessions bring what came meanwhile.
            tokio::task::yield_now().await;
            self.state.inputs.push(Input::Tick);
            return Ok(());
        }
        // What is overdue already says nothing of a pause.
        self.state.wake_at = wake_at.map(|at| at.max(now));
        let relinquishing = self.state.relinquish_by.or(self.state.finish_by).is_some();
        let abandoned = self.state.abandoned;
        let timer = self.state.timer.wait_until(wake_at);
        tokio::select! {
            event = self.sessions.links.next() => self.take_event(event),
            Some(input) = next_direct(self.direct.as_mut()) => {
                self.take_direct(input);
                Ok(())
            }
            written = self.written.recv() => self.take_written(written),
            command = self.commands.recv(), if !abandoned => {
                // The last handle was dropped, which is final: handled once.
                self.state.abandoned = command.is_none();
                if matches!(command, Some(Command::Ask(Ask::Request { slot: Some(_), .. }))) {
                    // The other sessions have woken too, and their keep-alives are to share this step.
                    tokio::task::yield_now().await;
                }
                self.take_command(command.unwrap_or(Command::Shutdown));
                Ok(())
            }
            Some(outcome) = Fence::ended(self.fence.as_mut()) => {
                self.state.inputs.push(Input::Fenced(outcome.is_ok()));
                self.cluster_log.fenced(outcome, clock::now());
                Ok(())
            }
            Some(answer) = init_answer(&mut self.state.init_query) => {
                self.leave(answer);
                Ok(())
            }
            () = self.shared.let_go(), if relinquishing => {
                self.relinquish();
                Ok(())
            }
            () = self.shared.watchdog.returned(), if relinquishing => {
                self.relinquish();
                Ok(())
            }
            () = timer => {
                self.state.inputs.push(Input::Tick);
                Ok(())
            }
        }
    }

    /// Reports that no code acts on the lease any more, once that is so. A `Leadership` without running work counts only
    /// for a while, since its holder may have forgotten it.
    fn relinquish(&mut self) {
        let shared = &self.shared;
        let has_stopped = |by: &mut Time| {
            !shared.watchdog.is_busy() && (!shared.is_held() || clock::now() >= *by + CANCEL_TIME)
        };
        if self.state.relinquish_by.take_if(has_stopped).is_some() {
            self.state.inputs.push(Input::Relinquished);
        }
    }

    /// The node's own deadline, and the edges of its lease: at both `is_leader` changes without
    /// any message.
    fn next_wake(&self) -> Option<Time> {
        let now = clock::now();
        let lease = self.replica.lease().map(|lease| [lease.from, lease.until]);
        let edges = lease.into_iter().flatten().filter(|edge| *edge > now);
        let late = self.state.publisher.deadline();
        let own = [
            self.replica.next_deadline(),
            self.integrations.next_deadline(),
            self.shared.work().deadline(now),
            late,
        ];
        let limits = [
            self.state.finish_by.filter(|_| !self.state.stopping),
            self.state.relinquish_by,
            self.state.relinquish_by.map(|at| at + CANCEL_TIME),
        ];
        let limits = limits.into_iter().flatten().filter(|at| *at > now);
        own.into_iter().flatten().chain(edges).chain(limits).min()
    }

    /// Takes whatever else is there already.
    fn gather(&mut self) -> Result<()> {
        if let Some(Some(answer)) = init_answer(&mut self.state.init_query).now_or_never() {
            self.leave(answer);
        }
        while self.state.inputs.len() < MAX_INPUTS {
            if let Ok(written) = self.written.try_recv() {
                self.take_written(Some(written))?;
            } else if let Ok(command) = self.commands.try_recv() {
                self.take_command(command);
            } else if !self.gather_from_links()? {
                break;
            }
        }
        self.state.from_clients.move_part(&mut self.state.inputs);
        Ok(())
    }

    /// Takes one event of the brokers and one of the direct paths, so that neither waits for the other. False if there
    /// was none.
    fn gather_from_links(&mut self) -> Result<bool> {
        let direct = self.direct.as_mut().and_then(DirectPaths::try_next);
        let event = self.sessions.links.try_next();
        let found = direct.is_some() || event.is_some();
        if let Some(input) = direct {
            self.take_direct(input);
        }
        if event.is_some() {
            self.take_event(event)?;
        }
        Ok(found)
    }

    fn is_cut_off(&self) -> bool {
        self.sessions
            .is_cut_off(&self.replica, self.has_direct_path())
    }

    fn has_direct_path(&self) -> bool {
        self.direct.as_ref().is_some_and(DirectPaths::is_up)
    }

    // What came in.

    fn take_direct(&mut self, input: Input) {
        if !matches!(input, Input::Received { .. }) {
            self.state.publisher.mark_changed();
        }
        if matches!(input, Input::Disconnected(_)) && self.is_cut_off() {
            self.cluster_log.cut_off();
            self.log.error("neither a broker nor a direct path is left: until it is connected, this node cannot write, and leads no longer than its lease");
        }
        self.take_input(input);
    }

    /// Queues an input. The messages of clients wait behind all others.
    fn take_input(&mut self, input: Input) {
        let size = match &input {
            Input::Received { topic, payload, .. } if replica::is_from_client(topic) => {
                payload.len()
            }
            _ => return self.state.inputs.push(input),
        };
        if !self.state.from_clients.push(size, input) {
            let shared = &self.shared;
            shared.count_rejection("too much waits that clients ask".to_owned());
        }
    }

    fn take_event(&mut self, event: Option<(Link, mqtt::Event)>) -> Result<()> {
        let (link, event) = event.ok_or(Error::Closed)?;
        let mut node = broker_sessions::Node {
            has_direct_path: self.has_direct_path(),
            replica: &self.replica,
            inputs: &mut self.state.inputs,
            integrations: &mut self.integrations,
            cluster_log: &mut self.cluster_log,
            publisher: &mut self.state.publisher,
            writer: &mut self.writer,
        };
        if let Some(received) = self.sessions.on_event(link, event, &mut node)? {
            self.take_input(received);
        }
        Ok(())
    }

    fn take_written(&mut self, written: Option<Written>) -> Result<()> {
        match written {
            Some(Written::Persisted(seq)) => self.state.inputs.push(Input::Persisted(seq)),
            Some(Written::Formation) => self.state.inputs.push(Input::FormationSaved),
            Some(Written::Side(file, written)) => {
                if let Err(error) = &written {
                    self.warn_once(format!(
                        "{error}; after a restart this node may have to wait"
                    ));
                }
                let saved = Input::PairNotesSaved(written.is_ok());
                self.state
                    .inputs
                    .extend((file == SideFile::Pair).then_some(saved));
            }
            Some(Written::SetAside(file)) => self.state.inputs.push(Input::SetAside(file)),
            Some(Written::Trouble(trouble)) => self.state.inputs.push(Input::Disk(trouble)),
            Some(Written::Failed(error)) => return Err(Error::Disk(Arc::new(error))),
            None => return Err(Error::Closed),
        }
        Ok(())
    }

    fn take_ask(&mut self, ask: Ask) {
        self.state.last_token += 1;
        let token = Token(self.state.last_token);
        match ask.admit(&self.shared.clusters_left) {
            Some(Ask::Watch {
                range,
                from,
                answer,
                ..
            }) => {
                let gone = self.state.watchers.add(token, answer).into_iter();
                self.state.inputs.extend(gone.map(Input::Unwatch));
                self.state.inputs.push(Input::Watch { token, range, from });
            }
            Some(Ask::Request {
                operation: Operation::Write(write),
                answer,
                ..
            }) if let Some(why) = &self.refusal_of_keys
                && write.may_store_user_key() =>
            {
                let _ = answer.send(Err(RequestError::Refused(why.clone())));
            }
            Some(Ask::Request {
                operation,
                timeout,
                fence,
                answer,
                ..
            }) => {
                let epoch = fence.as_ref().map(|it| it.epoch);
                self.state.callers.add(token, &operation, fence, answer);
                self.state.inputs.push(Input::Request {
                    token,
                    operation,
                    timeout,
                    fence: epoch,
                });
            }
            None => {}
        }
    }

    fn take_command(&mut self, command: Command) {
        let input = match command {
            Command::Ask(ask) => return self.take_ask(ask),
            Command::Task(task, ends) => {
                self.state.last_token += 1;
                let token = Token(self.state.last_token);
                self.state.tasks.insert(token, (task.token, ends));
                Input::Task(LeaderTask { token, ..task })
            }
            Command::GetStale { key, answer } => {
                let _ = answer.send(self.replica.store().get(&key));
                return;
            }
            Command::RangeStale { request, answer } => {
                let _ = answer.send(self.replica.store().range(&request));
                return;
            }
            Command::Metrics(answer) => {
                let _ = answer.send(self.metrics());
                return;
            }
            Command::ClusterFacts(answer) => {
                self.state.polled_by.push(answer);
                Input::Poll
            }
            Command::SetMetric(metric) => {
                self.state.publisher.mark_changed();
                self.shared.on_metric(metric);
                Input::SetMetric(metric)
            }
            Command::SetTags(tags) => {
                self.state.publisher.mark_changed();
                self.shared.on_tags(tags.clone());
                Input::SetTags(tags)
            }
            Command::SetConfigProblem(problem) => Input::ConfigProblem(problem),
            Command::SetKeys(ring)
                if self.state.new_keys.is_none() && self.replica.has_keys(&ring) =>
            {
                return;
            }
            Command::SetKeys(ring) => {
                self.state.new_keys = Some(ring.clone());
                self.shared.on_keys(ring.clone());
                Input::SetKeys(ring)
            }
            Command::TakeOver => Input::TakeOver,
            Command::Wake(caller) => return self.state.woken_by.extend(caller),
            Command::Shutdown => return self.shut_down(),
        };
        self.state.inputs.push(input);
    }

    // What is to be done.

    async fn carry_out(&mut self, effects: Vec<Effect>) -> Result<()> {
        let (mut writes, mut published) = (Vec::new(), false);
        for effect in effects {
            match effect {
                Effect::Publish(publish) => {
                    self.publish(None, publish);
                    published = true;
                }
                Effect::PublishOver(_, Publish { topic, .. }) | Effect::Read(topic)
                    if !self.sessions.flags.admit(&topic, clock::now()) => {}
                Effect::PublishOver(link, publish) => self.publish(Some(link), publish),
                Effect::Persist(persist) => writes.push(persist),
                Effect::SaveFormation(record) => {
                    self.writer.persist(std::mem::take(&mut writes));
                    self.writer.save_formation(record);
                }
                Effect::SavePairNotes(notes) => self.writer.replace(SideFile::Pair, notes),
                Effect::Read(topic) => self.sessions.links.subscribe(&topic),
                Effect::Fence(peer, delay) => {
                    self.cluster_log.fencing(peer.as_str(), clock::now());
                    self.fence
                        .iter_mut()
                        .for_each(|fence| fence.begin(peer.to_string(), delay));
                }
                Effect::CancelFence => self.fence.iter().for_each(Fence::cancel),
                Effect::Done { token, result } => {
                    self.state
                        .callers
                        .answer(token, result, || self.replica.held_epoch());
                }
                Effect::TaskDone { token, end } => {
                    if let Some((token, ends)) = self.state.tasks.remove(&token) {
                        let _ = ends.send((token, end));
                    }
                }
                Effect::Watched { token, watched } => self.state.watchers.answer(token, watched),
                Effect::Event(event) => self.on_event(event)?,
            }
        }
        if writes.is_empty() {
            return Ok(());
        }
        // What a step publishes never waits for what it writes, and the others have the longer way: the
        // sessions send before the disk's thread is woken.
        if published {
            tokio::task::yield_now().await;
        }
        self.writer.persist(writes);
        Ok(())
    }

    /// In one session, or in all that are up.
    fn publish(&mut self, over: Option<Link>, publish: Publish) {
        let direct = self
            .direct
            .as_mut()
            .filter(|_| over.is_none_or(Link::is_direct));
        let went_directly = direct.is_some_and(|direct| direct.publish(&publish));
        // A broker that hangs must not slow the answers to clients that do not need it.
        let spares_broker = went_directly
            && replica::is_for_client(&publish.topic)
            && self.sessions.links.backlog().0 >= BROKER_BEHIND;
        let has_no_broker = self.sessions.are_all_down() && !self.is_cut_off();
        if !(over.is_some_and(Link::is_direct) || spares_broker || has_no_broker) {
            self.sessions.publish(over, publish);
        }
    }

    fn on_event(&mut self, event: Event) -> Result<()> {
        if let Event::Trouble(Trouble::HungDisk) | Event::TroubleEnded(Trouble::HungDisk) = event {
            self.shared
                .disk_hangs
                .send_replace(matches!(event, Event::Trouble(_)));
        }
        match event {
            Event::StatusChanged => {
                self.state.publisher.mark_changed();
                self.integrations.on_node_changed();
                let seen = self.seen();
                self.count_leader(&seen);
                self.cluster_log.status(seen, clock::now());
            }
            Event::Presence(_) => {
                self.state.publisher.mark_changed();
                self.integrations.on_presence();
            }
            Event::Agreed => self.state.publisher.mark_changed(),
            Event::Refused { topic, reason } => {
                self.shared.count_rejection(reason.to_string());
                // Such nodes meet other clusters in the normal course of things.
                let is_foreign = reason == Refused::Frame(FrameError::ForeignCluster);
                if !(is_foreign && self.cluster_log.refounds) {
                    self.warn_once(format!("ignored a message on {topic}: {reason}"));
                }
            }
            Event::Rejected { from, reason } => {
                self.shared.count_rejection(format!("{reason:?}"));
                self.warn_once(log::rejected(&from, &reason));
            }
            Event::Relinquish => self.state.relinquish_by = Some(clock::now() + FINISH_TIMEOUT),
            Event::Stop(reason) => return Err(Error::Stopped(reason)),
            event @ Event::Pair(PairEvent::KeepsState { .. }) => {
                self.state.keeps_state = true;
                self.cluster_log.event(&event, clock::now());
            }
            Event::Retired(other) => self.state.successor = Some(other),
            event @ (Event::Joined { .. } | Event::Trouble(_) | Event::TroubleEnded(_)) => {
                self.state.publisher.mark_changed();
                self.cluster_log.gives_votes = self.replica.grows();
                self.cluster_log.has_tiebreaker = self.replica.tiebreaker().is_some();
                self.integrations.on_node_changed();
                self.cluster_log.event(&event, clock::now());
            }
            event => self.cluster_log.event(&event, clock::now()),
        }
        Ok(())
    }

    fn count_leader(&mut self, seen: &Seen) {
        if seen.leader.is_some() && seen.leader != self.state.last_leader {
            self.state.last_leader.clone_from(&seen.leader);
            let changes = &self.shared.counters.leader_changes;
            changes.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn seen(&self) -> Seen {
        Seen {
            role: self.replica.role(),
            is_witness: self.replica.is_witness(),
            term: self.replica.term().0,
            leader: self.replica.leader().map(|name| name.to_string()),
        }
    }

    /// Logs each message once; repetitions are only counted.
    fn warn_once(&mut self, what: String) {
        if self.state.logged_warnings.is_new(&what) {
            self.log.warn(&what);
        }
    }

    fn publisher(&mut self) -> (&mut StatusPublisher, View<'_>) {
        let view = View {
            is_connected: !self.sessions.are_all_down() || self.has_direct_path(),
            is_cut_off: self.is_cut_off(),
            is_stopping: self.state.stopping || self.state.finish_by.is_some(),
            replica: &self.replica,
            sessions: &self.sessions,
            shared: &self.shared,
            integrations: &mut self.integrations,
            cluster_log: &mut self.cluster_log,
        };
        (&mut self.state.publisher, view)
    }

    fn metrics(&self) -> Metrics {
        let (counters, load) = (&self.shared.counters, &self.writer.load);
        Metrics {
            leader_changes: counters.leader_changes.load(Ordering::Relaxed),
            commits: counters.commits.read(),
            syncs: load.syncs.read(),
            rejections: self.shared.rejections(),
            sizes: self.replica.sizes(),
            waiting_commands: self.commands.len(),
            waiting_writes: load.waiting.load(Ordering::Relaxed),
            brokers: self.sessions.metrics(),
        }
    }

    /// Says farewell where there is still someone to hear it.
    async fn close(&mut self, result: &Result<()>) {
        self.shared.set_leases(Leases::default());
        if result.is_err() {
            let effects = self.replica.step([Input::Shutdown], self.environment());
            for effect in effects {
                match effect {
                    _ if name_is_taken(result) => {}
                    Effect::Publish(publish) => self.publish(None, publish),
                    Effect::PublishOver(link, publish) => self.publish(Some(link), publish),
                    _ => {}
                }
            }
        }
        if let Some(direct) = self.direct.take() {
            direct.close().await;
        }
        self.sessions.disconnect().await;
        let status = self.publisher().1.status();
        self.shared.status.send_replace(status);
    }
}

async fn init_answer(query: &mut Option<JoinHandle<bool>>) -> Option<bool> {
    Some(query.as_mut()?.await.unwrap_or(false))
}

async fn next_direct(direct: Option<&mut DirectPaths>) -> Option<Input> {
    Some(direct?.next().await)
}

/// The other process's status stands under our name then, and is to stay.
fn name_is_taken(result: &Result<()>) -> bool {
    matches!(result, Err(Error::Stopped(StopReason::NameTaken(_))))
}
