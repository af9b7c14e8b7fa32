//! The event loop of one program: it waits for whatever comes first, asks the rules, and carries out their orders.

use std::collections::VecDeque;
use std::process::ExitCode;
use std::sync::Arc;

use host::interrupt::{Terminal, ignores_hang_up};
use host::process::attachment::Attachment;
use host::process::descendants;
use host::process::guarded::Event;
use host::process::protocol::{Instruction, Report};
use host::process::signals::{Arrival, Signals, from_rules, to_rules};
use raft_over_mqtt::__private::watch;
use raft_over_mqtt::Cluster;
use raft_over_mqtt::coordination::Time;
use raft_over_mqtt::service::{Candidacy, Candidate, SyncedDir};
use rustix::process::{Signal, kill_current_process_group};
use service::{DEMOTION, Grant, Input, Limits, Machine, Output, Repeat, Rules, Verdict};

use super::check::{Environment, Monitor};
use super::claim::{ClaimHandle, Farewell};
use super::contact::Contact;
use super::kind;
use super::on_event::OnEvent;
use super::output::ProgramOutput;
use super::promotion::Promotion;
use super::readiness::{Examiner, Finding, must_be_startable, newly_unsafe};
use super::resources::{Activity, Resources};
use super::revision::{self, Revisions};
use super::settings::{Settings, USUAL_DRIFT_PPM, Wanted};
use super::steps::Steps;
use crate::exit::{Exit, Failure};
use crate::key_file::FollowedKeyFile;
use crate::node::Running;
use crate::settings::{Connection, NodeSettings};
use crate::systemd;

/// The subject of the problem that a hazard of the section is.
const HAZARD: &str = "section";

/// Runs the program under the claim, as a client of the cluster. The exit code is the program's.
pub(crate) async fn as_client(
    settings: Settings,
    connection: Connection,
) -> Result<ExitCode, Failure> {
    let prepared = prepare(&settings)?;
    systemd::ready(None);
    let contact = Contact::through_client(&connection, &settings);
    supervise(settings.clone(), contact, prepared).await
}

/// As [`as_client`], with a node of the cluster in this process.
pub(crate) async fn as_node(settings: Settings, node: NodeSettings) -> Result<ExitCode, Failure> {
    settings.resources.must_not_hold(&node.data_dir)?;
    let prepared = prepare(&settings)?;
    let node = Running::start(node, false).await?;
    systemd::ready(Some(node.node.clone()));
    let contact = Contact::through_node(&node.node, &settings);
    let code = supervise(settings.clone(), contact, prepared).await;
    // The node ends last: it has released the claim by now, so others hear at once that the claim is free.
    let ended = node.end("`mqraft run` ends").await;
    let code = code?;
    ended?;
    Ok(code)
}

/// The parts of this process that are set up before the cluster is reached.
struct Prepared {
    signals: Signals,
    terminal: Terminal,
    files: Option<SyncedDir>,
}

/// Checks the settings, and prepares this process to supervise a program.
fn prepare(settings: &Settings) -> Result<Prepared, Failure> {
    let timing = settings.timing(USUAL_DRIFT_PPM)?;
    must_be_startable(settings)?;
    let files = settings.open_files(timing)?;
    descendants::adopt_orphans().map_err(|error| stopped("adopt orphans", &error))?;
    let terminal = Terminal::at_start();
    let signals = Signals::listen(settings.until_stdin_closes, settings.is_child_of_node)
        .map_err(signal_setup_failed)?;
    settings.check_demotion(timing);
    settings.log_choices(timing);
    Ok(Prepared {
        signals,
        terminal,
        files,
    })
}

/// Takes charge of the unit or container, if there is one, for as long as the program is supervised. Signals wait
/// meanwhile, so that none leaves a unit half bound.
async fn supervise(
    mut settings: Settings,
    contact: impl Future<Output = Result<Contact, Failure>>,
    prepared: Prepared,
) -> Result<ExitCode, Failure> {
    let taken_over = kind::take_over(&mut settings).await?;
    let code = run_in_cluster(settings, contact, prepared).await;
    taken_over.give_back().await;
    code
}

/// Finds the cluster, and runs the program there.
async fn run_in_cluster(
    settings: Settings,
    contact: impl Future<Output = Result<Contact, Failure>>,
    Prepared {
        mut signals,
        terminal,
        files,
    }: Prepared,
) -> Result<ExitCode, Failure> {
    let examined = settings
        .candidacy
        .as_ref()
        .map(|_| Examiner::start(&settings));
    systemd::status("waiting for the cluster");
    let contact = tokio::select! {
        contact = contact => Arc::new(contact?),
        signal = signal_to_end(&mut signals, terminal) => {
            return Ok(ExitCode::from(settings.repeat.code_of_nothing(to_rules(signal?))));
        }
    };
    let timing = settings.timing(contact.drift_ppm)?;
    let is_single_run = settings.repeat != Repeat::Always;
    let keeps_stdin = settings.until_stdin_closes || settings.is_child_of_node;
    let attachment = Attachment::choose(terminal, is_single_run, keeps_stdin);
    if attachment.lacks_job_control() {
        signals.catch_ctrl_z().map_err(signal_setup_failed)?;
    }
    let rules = Rules {
        timing,
        repeat: settings.repeat,
        on_demote: settings.on_demote.is_some(),
        demotes_each_run: settings.kind.demotes_each_run(),
    };
    let mut candidacy = settings
        .candidacy
        .clone()
        .unwrap_or_else(|| Candidacy::new(&settings.node));
    // Without a socket, the program counts as started from the first step on.
    let steps = settings
        .kind
        .demotes_each_run()
        .then(Steps::listen)
        .and_then(Result::ok);
    candidacy.promotes = steps.is_some();
    let machine = Candidate::of(Machine::new(candidacy, Some(rules)));
    // A lock is supervised, but not placed.
    let candidate = settings.candidacy.as_ref().map(|_| machine.clone());
    let monitor = Monitor::start(settings.checks.clone(), &settings.environment());
    let examiner = examined.map(|(examiner, first)| {
        machine.set_unfit(settings.checks.unfit_at_first());
        machine.step(first);
        examiner
    });
    let activity = watch::Sender::new(Activity::Over);
    let resources = candidate
        .clone()
        .filter(|_| !settings.resources.is_empty())
        .map(|candidate| {
            Resources::new(
                &settings,
                timing,
                &contact,
                candidate,
                files,
                activity.subscribe(),
            )
        });
    let claim = ClaimHandle::contend(
        Arc::clone(&contact),
        &settings,
        timing,
        candidate.clone(),
        resources,
    );
    tracing::info!("waiting for {}", settings.claim_in_words());
    let runner = Runner {
        machine,
        stepped_at: raft_over_mqtt::coordination::now(),
        key_file: settings.key_file.clone().map(FollowedKeyFile::new),
        revisions: Revisions::listen(&settings),
        attachment,
        delivered: None,
        on_event: OnEvent::start(&settings),
        settings,
        contact,
        node_ended: None,
        signals,
        terminal,
        claim: Some(claim),
        monitor,
        examiner,
        steps,
        checks_go_on: false,
        check_environment: Environment::new(),
        farewell: Farewell::default(),
        promotion: None,
        output: ProgramOutput::default(),
        activity,
        awaits_new_checks: false,
        is_stranded: false,
        pending: VecDeque::new(),
        systemd_status: String::new(),
    };
    runner.run().await
}

struct Runner {
    /// The state machine, which the task of the claim shares.
    machine: Candidate,
    stepped_at: Time,
    settings: Settings,
    key_file: Option<FollowedKeyFile>,
    revisions: Option<Revisions>,
    contact: Arc<Contact>,
    /// How the node in this process has stopped by itself.
    node_ended: Option<Result<(), Failure>>,
    signals: Signals,
    /// The signal of the present input, if the terminal has sent it to the program's group as well.
    delivered: Option<service::Signal>,
    attachment: Attachment,
    terminal: Terminal,
    claim: Option<ClaimHandle>,
    monitor: Monitor,
    on_event: Option<OnEvent>,
    /// The program's checks go on from run to run, as of the last step.
    checks_go_on: bool,
    /// The variables of the program's checks under the latest claim.
    check_environment: Environment,
    /// `None` for a lock.
    examiner: Option<Examiner>,
    /// `None` for a plain command.
    steps: Option<Steps>,
    farewell: Farewell,
    promotion: Option<Promotion>,
    output: ProgramOutput,
    activity: watch::Sender<Activity>,
    /// The status says that a changed check has yet to pass.
    awaits_new_checks: bool,
    /// The log says that the service runs nowhere.
    is_stranded: bool,
    /// Inputs that resulted from carrying out an output.
    pending: VecDeque<Input>,
    /// The last status sent to the service manager.
    systemd_status: String,
}

impl Runner {
    async fn run(mut self) -> Result<ExitCode, Failure> {
        self.notify_systemd();
        loop {
            self.delivered = None;
            let input = match self.pending.pop_front() {
                Some(input) => input,
                None => self.next().await?,
            };
            if let Some(promotion) = self.promotion.take_if(|promotion| promotion.is_over()) {
                promotion.close().await;
                self.activity.send_replace(Activity::Over);
            }
            if matches!(
                input,
                Input::Exited(_) | Input::Checked(Verdict::Unhealthy(_))
            ) {
                let words = self.output.last_words(&self.settings);
                self.machine.state().placement_mut().set_output(&words);
            }
            self.stepped_at = raft_over_mqtt::coordination::now();
            let outputs = self.machine.step(input);
            self.end_checks_if_due();
            self.report_new_checks();
            self.log_if_stranded();
            self.tell_news();
            self.notify_systemd();
            for output in outputs {
                if let Output::Exit(code) = output {
                    // A machine that only waits for the claim leaves the queue too: those behind it go on.
                    self.farewell.block = None;
                    self.give_up().await;
                    self.tell_news();
                    if let Some(on_event) = self.on_event.take() {
                        on_event.finish().await;
                    }
                    let ended = self.node_ended.unwrap_or(Ok(()));
                    return ended.map(|()| ExitCode::from(code));
                }
                self.carry_out(output).await;
            }
        }
    }

    fn tell_news(&self) {
        if let Some(on_event) = &self.on_event {
            self.machine
                .take_news()
                .into_iter()
                .for_each(|event| on_event.tell(event));
        }
    }

    fn end_checks_if_due(&mut self) {
        let machine = self.machine.state();
        let went_on = std::mem::replace(&mut self.checks_go_on, machine.keeps_checking());
        match machine.stops_program() {
            _ if self.checks_go_on => {}
            true => self.monitor.program_ending(),
            false if went_on => self.monitor.program_gone(),
            false => {}
        }
    }

    fn log_if_stranded(&mut self) {
        let machine = self.machine.state();
        let why = machine.placement().why_stranded();
        let was_stranded = std::mem::replace(&mut self.is_stranded, why.is_some());
        if let Some(why) = why.filter(|_| !was_stranded) {
            tracing::warn!(
                "the service runs nowhere, and this machine cannot take it: {why}; `mqraft status` names the remedy"
            );
        }
    }

    /// A service is not ok by a check that it no longer has.
    fn report_new_checks(&mut self) {
        let awaits = self.monitor.awaits_new_checks();
        if std::mem::replace(&mut self.awaits_new_checks, awaits) != awaits {
            let why = "its changed check has not passed yet; if the check is wrong, correct it before the program is stopped";
            self.machine.set_trouble("check", awaits.then_some(why));
        }
    }

    async fn next(&mut self) -> Result<Input, Failure> {
        let cluster = self.contact.cluster();
        let kv = cluster.kv();
        Ok(tokio::select! {
            // First: the claim hears of it too, and would take it for lost.
            biased;
            ended = cluster.stopped(), if self.node_ended.is_none() => self.node_stopped(ended.map_err(Failure::from)),
            Some(new) = async { self.revisions.as_mut()?.next(&self.machine, &kv).await } => self.revise(new),
            arrival = self.signals.next() => self.on_signal(arrival.map_err(signal_setup_failed)?).await,
            input = next_of_claim(&mut self.claim) => self.log_claim(input?),
            event = next_of(&mut self.promotion) => self.on_event(event),
            () = is_due(&mut self.key_file) => {
                self.reload_keys(false).await;
                Input::Tick
            }
            () = self.machine.tick_due(self.stepped_at) => Input::Tick,
            verdict = self.monitor.next() => Input::Checked(verdict),
            Some(input) = async { Some(self.steps.as_ref()?.next().await) } => input,
            Some(finding) = async { self.examiner.as_mut()?.next().await } => self.on_finding(finding),
        })
    }

    fn on_finding(&mut self, finding: Finding) -> Input {
        match finding {
            Finding::Input(input) => input,
            Finding::UserChanged if self.promotion.is_none() => self.end_for_new_user(),
            Finding::UserChanged => Input::Tick,
            Finding::Hazard(why) => {
                self.machine.set_trouble(HAZARD, why.as_deref());
                Input::Tick
            }
        }
    }

    /// Ends this process, which has given up the right to change its user. Its node starts another.
    fn end_for_new_user(&self) -> Input {
        tracing::info!("its user or that user's groups have changed: setting the service up anew");
        revision::announce_return(&self.machine, &self.contact.kv());
        Input::End
    }

    /// Takes the new checks of a section that has changed.
    fn revise(&mut self, new: Settings) -> Input {
        (self.settings.checks, self.settings.candidacy) = (new.checks, new.candidacy);
        let (checks, of_machine) = (self.settings.checks.clone(), self.settings.environment());
        self.monitor
            .change(checks, &of_machine, &self.check_environment);
        // The new examiner reports it again if it still applies.
        self.machine.set_trouble(HAZARD, None);
        let (examiner, first) = Examiner::start(&self.settings);
        self.examiner = Some(examiner);
        first
    }

    async fn on_signal(&mut self, arrival: Arrival) -> Input {
        let Arrival {
            signal,
            from_terminal,
        } = arrival;
        // A program that is still being started may have joined the group after the signal.
        let is_running = self.promotion.as_ref().is_some_and(Promotion::is_running);
        if from_terminal && is_running && self.attachment.shared_group.is_some() {
            self.delivered = Some(to_rules(signal));
        }
        // Ctrl-C ends a trial, of which no service that is down is to be left. Stored files are kept.
        self.farewell.forget |= signal == Signal::INT
            && self.settings.candidacy.is_some()
            && !self.settings.resources.has_files();
        match signal {
            Signal::CHILD => self.reap_orphans(),
            Signal::HUP => self.on_hang_up().await,
            Signal::TSTP => {
                // Caught only where no shell would do this.
                let _ = kill_current_process_group(Signal::CONT);
                Input::Tick
            }
            _ => Input::Signal(to_rules(signal)),
        }
    }

    fn reap_orphans(&mut self) -> Input {
        match self.promotion.as_mut().and_then(Promotion::watchdog) {
            Some(watchdog) => watchdog.reap_orphans(),
            None => drop(descendants::reap_orphans(&[])),
        }
        Input::Tick
    }

    async fn on_hang_up(&mut self) -> Input {
        if self.terminal.has_gone().await {
            tracing::info!("the terminal has gone: ending the program");
            return Input::End;
        }
        self.reload_keys(true).await;
        match ignores_hang_up() {
            // Under `nohup` the program is not to hear of it either.
            true => Input::Tick,
            false => Input::Signal(service::Signal::HUP),
        }
    }

    /// Without the node the claim is not renewed: until it ends, the program may end by itself.
    fn node_stopped(&mut self, ended: Result<(), Failure>) -> Input {
        tracing::error!("the node has stopped: ending the program");
        self.node_ended = Some(ended);
        self.claim = None;
        Input::End
    }

    /// Reads the key file again; `is_requested` if a signal asked for it. A node does so by itself.
    async fn reload_keys(&mut self, is_requested: bool) {
        let (Some(file), Cluster::Client(client)) = (&mut self.key_file, self.contact.cluster())
        else {
            return;
        };
        let set = async |keys| client.set_keys(keys).await;
        match is_requested {
            true => file.look_now(set).await,
            false => file.look(set).await,
        }
    }

    /// Tells the service manager what has changed.
    fn notify_systemd(&mut self) {
        let claim = self.settings.claim_in_words();
        let text = self.machine.state().in_words(&claim);
        if text != self.systemd_status {
            if self.machine.state().is_ending() {
                systemd::stopping();
                if let Cluster::Node(node) = self.contact.cluster() {
                    raft_over_mqtt::__private::announce_shutdown(&node);
                }
                systemd::extend_stop(self.settings.stopping_time().unwrap_or_default());
            }
            systemd::status(&text);
            self.systemd_status = text;
        }
    }

    fn log_claim(&self, input: Input) -> Input {
        let what = self.settings.claim_in_words();
        match input {
            Input::Granted(grant) => {
                let verb = match self.settings.claim {
                    Wanted::Election => "won",
                    Wanted::Lock { .. } => "acquired",
                };
                tracing::info!("{verb} {what}, fencing token {}", grant.token);
            }
            Input::Lost => {
                tracing::warn!("lost {what}");
                self.machine
                    .lost_claim(&match self.contact.cluster().broker_fault() {
                        Some(fault) => format!("the broker was away: {fault}"),
                        None => "the cluster did not renew it".to_owned(),
                    });
            }
            _ => {}
        }
        input
    }

    fn on_event(&mut self, event: Event) -> Input {
        let is_stopping = self.machine.state().stops_program();
        let promotion = self.promotion.as_mut();
        let input = promotion.and_then(|promotion| promotion.on_event(event, is_stopping));
        match (event, &input, &self.promotion) {
            _ if self.checks_go_on => {}
            (Event::Reported(Report::Started(_)), _, Some(promotion)) => {
                self.check_environment = promotion.environment();
                self.monitor.program_started(&self.check_environment);
            }
            (_, Some(Input::Gone | Input::NotStarted), _) => self.monitor.program_gone(),
            _ => {}
        }
        if let Event::Reported(Report::Demoted(code)) = event {
            self.farewell.block = self.settings.blocking_fault(code);
            let demotion = self.settings.demotion_in_words();
            let why = format!(
                "{demotion} ended with exit code {code}: see that it has ended there, then run `mqraft service start`"
            );
            self.machine
                .set_trouble(DEMOTION, (code != 0).then_some(&why));
        }
        // A step reports before it ends.
        self.pending
            .extend(self.steps.iter().flat_map(Steps::waiting).chain(input));
        self.pending.pop_front().unwrap_or(Input::Tick)
    }

    async fn carry_out(&mut self, output: Output) {
        match output {
            Output::Spawn { grant, limits } => self.spawn(grant, limits).await,
            Output::RestartChecks => self.monitor.program_started(&self.check_environment),
            Output::Limits(limits) => self.order(Instruction::Limits(limits)),
            Output::Signal(signal) if self.delivered == Some(signal) => {}
            Output::Stop { signal, kill_at } if self.delivered == Some(signal) => {
                self.order(Instruction::Interrupted {
                    signal: from_rules(signal),
                    kill_at,
                });
            }
            Output::Signal(signal) => self.order(Instruction::Signal(from_rules(signal))),
            Output::Stop { signal, kill_at } => self.order(Instruction::Stop {
                signal: from_rules(signal),
                kill_at,
            }),
            Output::Kill => self.order(Instruction::Kill),
            Output::Demote => self.demote(),
            Output::KillDemotion => self.order(Instruction::KillDemotion),
            Output::Vacate(token) => {
                let block = self.farewell.block.take();
                self.claim
                    .iter()
                    .for_each(|claim| claim.vacate(token, block.clone()));
            }
            Output::Release => self.give_up().await,
            Output::Exit(_) => unreachable!("the loop ends with it"),
        }
    }

    async fn give_up(&mut self) {
        if let Some(claim) = self.claim.take() {
            claim.release(std::mem::take(&mut self.farewell)).await;
        }
    }

    /// Looks up what the section refers to. Returns the inputs that take the place of a start, if there is to be none.
    async fn resolve(&self) -> Option<Vec<Input>> {
        let resolver = self.settings.resolver.as_ref()?;
        if resolver.has_user_changed() {
            return Some(vec![self.end_for_new_user(), Input::Exited(0)]);
        }
        let fault = resolver.refresh().await.err().map(|it| it.message);
        let why = fault.or_else(|| newly_unsafe(&self.settings))?;
        tracing::error!("cannot start the program: {why}");
        Some(vec![Input::StepFailed(why), Input::Exited(1)])
    }

    async fn spawn(&mut self, grant: Grant, limits: Limits) {
        self.farewell.block = None;
        let instead = self.resolve().await;
        let mut notify = self.monitor.variables();
        notify.extend(self.steps.as_ref().map(Steps::variable));
        self.machine.state().placement_mut().set_output("");
        let outputs = self.output.begin_run(&self.settings, self.attachment);
        let new = || {
            Promotion::new(
                &self.settings,
                self.attachment,
                grant,
                limits,
                notify,
                outputs,
            )
        };
        let promotion = self.promotion.get_or_insert_with(new);
        if let Some(inputs) = instead {
            return self
                .pending
                .extend(inputs.into_iter().chain(promotion.skip_start()));
        }
        let failed = promotion.start().await;
        let watchdog = promotion.watchdog().and_then(|it| it.watchdog_pid());
        self.activity.send_replace(Activity::Promoted(watchdog));
        self.pending.extend(failed);
    }

    fn demote(&mut self) {
        let promotion = self
            .promotion
            .as_mut()
            .expect("kept while a demotion is owed");
        self.pending.extend(promotion.demote());
    }

    fn order(&mut self, order: Instruction) {
        if let Some(promotion) = &mut self.promotion {
            promotion.order(order);
        }
    }
}

async fn next_of_claim(claim: &mut Option<ClaimHandle>) -> Result<Input, Failure> {
    match claim {
        Some(claim) => claim.next().await,
        None => std::future::pending().await,
    }
}

async fn is_due(key_file: &mut Option<FollowedKeyFile>) {
    match key_file {
        Some(file) => file.is_due().await,
        None => std::future::pending().await,
    }
}

async fn next_of(promotion: &mut Option<Promotion>) -> Event {
    match promotion {
        Some(promotion) => promotion.next().await,
        None => std::future::pending().await,
    }
}

fn signal_setup_failed(error: std::io::Error) -> Failure {
    stopped("listen to signals", &error)
}

/// Waits for a signal that ends us; nothing runs yet that others would be passed on to.
async fn signal_to_end(signals: &mut Signals, terminal: Terminal) -> Result<Signal, Failure> {
    loop {
        let signal = signals.next().await.map_err(signal_setup_failed)?.signal;
        if signal == Signal::CHILD {
            descendants::reap_orphans(&[]);
        }
        if signal == Signal::HUP && terminal.has_gone().await {
            return Ok(signal);
        }
        if to_rules(signal).ends_us() {
            return Ok(signal);
        }
    }
}

fn stopped(what: &str, error: &std::io::Error) -> Failure {
    Failure::new(Exit::Stopped, format!("cannot {what}: {error}"))
}
