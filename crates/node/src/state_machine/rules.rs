//! The rules of a replicated state machine, without I/O or clocks.
//!
//! The log is a sequence of [`Batch`]es, ordered by the revision that stored each. A retry can store a batch twice, so
//! batches are numbered for each submitter, and one whose number is not new is ignored (Raft dissertation, §6.3). Each
//! submitter's last outputs are part of a snapshot, so it gets them even if it never sees its batch in the log.
//!
//! Each batch carries its submitter's newest digests of the outputs and of the state. Every other copy compares them
//! with those that it computed at the same revisions.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};

use minicbor::{Decode, Encode};
use replica::Value;

use super::codec;
use super::machine::StateMachine;
use crate::error::fault::{Fault, MAX_COMMAND_SIZE, MAX_STATE_SIZE};

/// What a batch counts towards the size of the log, besides its bytes. This also limits the number of keys.
const BATCH_OVERHEAD: u64 = 1 << 10;

/// The size of the log at which a snapshot is due, unless the last snapshot was larger.
const MIN_LOG_SIZE: u64 = 1 << 20;

/// How many submitters are remembered. This decides which batches are applied, so it must never change.
const MAX_SUBMITTERS: usize = 1_024;

/// How many bytes of other submitters' outputs are kept. The oldest are dropped first.
const MAX_OUTPUT_BYTES: usize = 1 << 20;

/// How many digests of each kind are kept for comparison.
const MAX_MARKS: usize = 1_024;

/// How many bytes of state are serialized for each batch, on average, to check its size and digest.
const MEASURED_PER_BATCH: usize = 4 << 10;

/// Commands that one submitter appends together.
#[derive(Clone, Debug, Encode, Decode)]
pub(super) struct Batch {
    #[n(0)]
    version: u32,
    #[n(1)]
    pub(super) submitter: u64,
    /// Grows with each batch of the submitter. A batch that is overtaken by a later one is ignored.
    #[n(2)]
    pub(super) number: u64,
    /// The revision that the submitter had applied when it made the batch.
    #[n(3)]
    since: u64,
    #[n(4)]
    outputs: Option<Mark>,
    #[n(5)]
    state: Option<Mark>,
    #[n(6)]
    commands: Vec<Value>,
    /// The submitter applied earlier commands by their own rules. Version 0.3 of the library, which lacks this field,
    /// applied them by the submitter's.
    #[n(7)]
    keeps_rules: Option<bool>,
}

/// A digest, and the revision after which it was computed.
#[derive(Clone, Copy, Debug, Encode, Decode)]
struct Mark(#[n(0)] u64, #[n(1)] u64);

/// Recent digests of one kind, oldest first.
#[derive(Default)]
struct Marks(VecDeque<Mark>);

/// The last batch that was applied for a submitter.
#[derive(Clone, Encode, Decode)]
struct Submitter {
    #[n(0)]
    id: u64,
    #[n(1)]
    number: u64,
    #[n(2)]
    revision: u64,
    #[n(3)]
    outputs: Option<Vec<Value>>,
}

/// What a snapshot holds besides the user's state.
#[derive(Clone, Default, Encode, Decode)]
pub(super) struct Progress {
    /// The revision of the last batch.
    #[n(0)]
    pub(super) revision: u64,
    /// The number of batches, including ignored ones.
    #[n(1)]
    pub(super) batches: u64,
    /// Their total size.
    #[n(2)]
    log_bytes: u64,
    #[n(3)]
    commands: u64,
    /// The highest version of any batch.
    #[n(4)]
    version: u32,
    /// A digest of all outputs since the first batch of that version.
    #[n(5)]
    outputs: u64,
    /// Ordered by revision.
    #[n(6)]
    submitters: VecDeque<Submitter>,
    /// The revision of the newest submitter that was dropped from `submitters`.
    #[n(7)]
    forgotten: u64,
}

/// The whole machine after some batch.
#[derive(Encode, Decode)]
pub(super) struct Snapshot {
    #[n(0)]
    pub(super) progress: Progress,
    #[cbor(n(1), with = "minicbor::bytes")]
    state: Vec<u8>,
}

/// Describes the stored snapshot. The default stands for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct Manifest {
    /// Counts the snapshots, from 1.
    #[n(0)]
    pub(super) number: u64,
    #[n(1)]
    log_bytes: u64,
    #[n(2)]
    size: u64,
    #[n(3)]
    checksum: u32,
}

/// What became of a batch.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// It has not been applied so far, and may be appended again.
    Pending,
    Applied(Vec<Value>),
    /// Its outputs are no longer kept, or it is no longer known whether it was applied.
    Forgotten,
}

/// Whether the log has to be trimmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Backlog {
    Short,
    /// A snapshot is due.
    Long,
    /// Nothing may be appended before a snapshot is stored.
    Full,
}

/// How a copy treats the digests of other copies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Digests {
    Compare,
    Ignore,
}

/// The last measurement of the state.
#[derive(Default)]
struct Measured {
    size: usize,
    batches: u64,
    log_bytes: u64,
    /// The state is measured after each batch whose position is a multiple of this. It is a power of two, so that
    /// copies with different intervals still have digests to compare.
    interval: u64,
}

/// One copy of a state machine. It must not be used after it has returned a [`Fault`].
pub(super) struct Core<M> {
    pub(super) state: M,
    pub(super) progress: Progress,
    pub(super) manifest: Manifest,
    /// The submitter and number of the last batch, unless that came in a snapshot.
    pub(super) last_batch: Option<(u64, u64)>,
    /// The submitter id of this copy.
    id: u64,
    measured: Measured,
    output_marks: Marks,
    state_marks: Marks,
    /// The lowest version by whose rules commands are applied. See [`Core::replay`].
    least_version: u32,
    /// The size of the log up to the last batch that needed earlier rules.
    earlier_until: u64,
    pub(super) digests: Digests,
}

impl<M: StateMachine> Core<M> {
    /// Starts from a snapshot, or from the default state.
    pub(super) fn new(id: u64, stored: Option<(Manifest, &[u8])>) -> Result<Core<M>, Fault> {
        let (state, progress, manifest) = match stored {
            None => Default::default(),
            Some((manifest, bytes)) => {
                let damaged = |_| Fault::Damaged("the snapshot cannot be decoded");
                let snapshot: Snapshot = minicbor::decode(bytes).map_err(damaged)?;
                (snapshot.restore()?, snapshot.progress, manifest)
            }
        };
        let mut core = Core {
            state,
            progress,
            manifest,
            last_batch: None,
            id,
            measured: Measured::default(),
            output_marks: Marks::default(),
            state_marks: Marks::default(),
            least_version: 0,
            earlier_until: 0,
            digests: Digests::Compare,
        };
        core.mark_outputs();
        core.measure()?;
        Ok(core)
    }

    /// Makes a batch of commands from [`encode_command`].
    pub(super) fn batch(&self, number: u64, commands: Vec<Value>) -> Batch {
        Batch {
            version: M::VERSION,
            submitter: self.id,
            number,
            since: self.progress.revision,
            outputs: self.output_marks.0.back().copied(),
            state: self.state_marks.0.back().copied(),
            commands,
            keeps_rules: Some(true),
        }
    }

    /// Gives a batch this copy's digests. The copy that made it may have been from another history.
    pub(super) fn restamp(&self, batch: &Batch) -> Batch {
        Batch {
            since: batch.since.min(self.progress.revision),
            ..self.batch(batch.number, batch.commands.clone())
        }
    }

    /// Applies all batches since the snapshot, with their revisions.
    ///
    /// If a machine was upgraded under version 0.3 of the library, later commands were acknowledged on top of earlier ones
    /// that had been replayed by the new rules. That state is the one to rebuild.
    pub(super) fn replay<'a>(
        &mut self,
        mut batches: impl Iterator<Item = (u64, &'a [u8])> + Clone,
    ) -> Result<(), Fault> {
        let decoded = batches
            .clone()
            .filter_map(|(_, bytes)| minicbor::decode::<Batch>(bytes).ok());
        let versions = decoded
            .filter(|batch| batch.keeps_rules.is_none())
            .map(|batch| batch.version);
        self.least_version = versions.max().unwrap_or(0);
        batches.try_for_each(|(revision, bytes)| self.apply(revision, bytes))
    }

    /// Applies the next batch of the log.
    pub(super) fn apply(&mut self, revision: u64, bytes: &[u8]) -> Result<(), Fault> {
        let damaged = |_| Fault::Damaged("a log entry cannot be decoded");
        let batch: Batch = minicbor::decode(bytes).map_err(damaged)?;
        self.verify(&batch)?;
        if batch.version > self.progress.version {
            (self.progress.version, self.progress.outputs) = (batch.version, 0);
        }
        self.last_batch = Some((batch.submitter, batch.number));
        self.progress.revision = revision;
        self.progress.batches += 1;
        self.progress.log_bytes += bytes.len() as u64 + BATCH_OVERHEAD;
        if self.progress.is_new(&batch) {
            let outputs = batch.commands.iter().map(|command| self.run(&command.0));
            let outputs = outputs.collect::<Result<_, _>>()?;
            self.progress.remember(&batch, outputs);
            self.progress.drop_old_outputs(Some(self.id));
        }
        self.mark_outputs();
        let unmeasured = self.progress.log_bytes - self.measured.log_bytes;
        if self.progress.batches.is_multiple_of(self.measured.interval)
            || unmeasured >= self.measured.size as u64
        {
            self.measure()?;
        }
        Ok(())
    }

    pub(super) fn outcome(&self, batch: &Batch) -> Outcome {
        if self.progress.is_new(batch) {
            return Outcome::Pending;
        }
        let last = self.progress.submitter(batch.submitter);
        let applied = last.filter(|last| last.number == batch.number);
        let outputs = applied.and_then(|last| last.outputs.clone());
        outputs.map_or(Outcome::Forgotten, Outcome::Applied)
    }

    /// A snapshot is due when the log is as large as the last one, so snapshots at most double what is written.
    pub(super) fn backlog(&self) -> Backlog {
        let log = (self.progress.log_bytes).saturating_sub(self.manifest.log_bytes);
        match log / self.manifest.size.max(MIN_LOG_SIZE) {
            // A snapshot has the version of the log.
            _ if self.is_newer_than_log() => Backlog::Short,
            // After this snapshot, programs no longer need the earlier rules.
            0 if self.manifest.log_bytes < self.earlier_until => Backlog::Long,
            0 => Backlog::Short,
            1 => Backlog::Long,
            _ => Backlog::Full,
        }
    }

    /// Whether all batches so far are from older versions of the machine.
    pub(super) fn is_newer_than_log(&self) -> bool {
        self.progress.version < M::VERSION
    }

    /// Whether commands have to pass [`Snapshot::check_growth`].
    pub(super) fn is_too_large(&self) -> bool {
        self.measured.size > MAX_STATE_SIZE
    }

    pub(super) fn snapshot(&self) -> Result<Snapshot, Fault> {
        let mut progress = self.progress.clone();
        progress.drop_old_outputs(None);
        let state = codec::encode(&self.state).map_err(bad_state)?;
        Ok(Snapshot { progress, state })
    }

    fn verify(&self, batch: &Batch) -> Result<(), Fault> {
        if batch.version > M::VERSION {
            return Err(Fault::NewerVersion(batch.version));
        }
        let differs =
            self.output_marks.contradict(batch.outputs) || self.state_marks.contradict(batch.state);
        if differs && batch.version == M::VERSION && self.digests == Digests::Compare {
            return Err(self.progress.diverged());
        }
        Ok(())
    }

    fn run(&mut self, command: &[u8]) -> Result<Value, Fault> {
        self.progress.commands += 1;
        // An old program's batch that follows a new one's is never acknowledged, so it gets the new rules.
        let version = self.progress.version.max(self.least_version);
        if version < M::VERSION {
            self.earlier_until = self.progress.log_bytes;
        }
        let output = run(&mut self.state, version, self.progress.commands, command)?;
        let output = codec::encode(&output).map_err(bad_output)?;
        let digest = codec::digest(&output).map_err(bad_output)?;
        self.progress.outputs = codec::chain(self.progress.outputs, digest);
        Ok(Value(output.into()))
    }

    fn mark_outputs(&mut self) {
        if !self.is_newer_than_log() {
            let mark = Mark(self.progress.revision, self.progress.outputs);
            self.output_marks.push(mark);
        }
    }

    /// Records the state's size and digest. A large state is measured less often, unless it is about to reach the limit.
    fn measure(&mut self) -> Result<(), Fault> {
        let state = codec::encode(&self.state).map_err(bad_state)?;
        if !self.is_newer_than_log() {
            let digest = codec::digest(&state).map_err(bad_state)?;
            self.state_marks.push(Mark(self.progress.revision, digest));
        }
        let (size, last) = (state.len(), &self.measured);
        let batches = (self.progress.batches - last.batches).max(1);
        let growth = size.saturating_sub(last.size) as u64 / batches;
        let until_limit = MAX_STATE_SIZE.saturating_sub(size) as u64 / growth.max(1);
        let interval = ((size / MEASURED_PER_BATCH) as u64)
            .min(2 * last.interval)
            .min(until_limit / 2);
        self.measured = Measured {
            size,
            batches: self.progress.batches,
            log_bytes: self.progress.log_bytes,
            interval: 1 << interval.max(1).ilog2(),
        };
        Ok(())
    }
}

impl Progress {
    fn submitter(&self, id: u64) -> Option<&Submitter> {
        self.submitters.iter().rfind(|known| known.id == id)
    }

    /// Whether the batch has certainly not been applied. If it had been and its submitter was then forgotten,
    /// `forgotten` would be above `since`.
    fn is_new(&self, batch: &Batch) -> bool {
        match self.submitter(batch.submitter) {
            Some(last) => batch.number > last.number,
            None => batch.since >= self.forgotten,
        }
    }

    fn remember(&mut self, batch: &Batch, outputs: Vec<Value>) {
        self.submitters.retain(|known| known.id != batch.submitter);
        self.submitters.push_back(Submitter {
            id: batch.submitter,
            number: batch.number,
            revision: self.revision,
            outputs: Some(outputs),
        });
        if self.submitters.len() > MAX_SUBMITTERS
            && let Some(oldest) = self.submitters.pop_front()
        {
            self.forgotten = oldest.revision;
        }
    }

    fn drop_old_outputs(&mut self, except: Option<u64>) {
        let mut room = MAX_OUTPUT_BYTES;
        let newest_first = self.submitters.iter_mut().rev();
        for submitter in newest_first.filter(|known| Some(known.id) != except) {
            let outputs = submitter.outputs.iter().flatten();
            match room.checked_sub(
                outputs
                    .map(|output| size_of::<Value>() + output.0.len())
                    .sum(),
            ) {
                Some(left) => room = left,
                None => submitter.outputs = None,
            }
        }
    }

    fn diverged(&self) -> Fault {
        let commands = self.commands;
        Fault::Diverged { commands }
    }
}

impl Snapshot {
    /// Returns the bytes to store as the successor of `previous`. The log is deleted afterwards, so this first makes
    /// sure that the state can be restored.
    pub(super) fn seal<M: StateMachine>(
        &self,
        previous: Manifest,
    ) -> Result<(Manifest, Vec<u8>), Fault> {
        self.restore::<M>().map_err(|fault| match fault {
            Fault::Diverged { .. } => bad_state("it is read back with different content".into()),
            fault => fault,
        })?;
        let bytes = to_bytes(self);
        let manifest = Manifest {
            number: previous.number + 1,
            log_bytes: self.progress.log_bytes,
            size: bytes.len() as u64,
            checksum: crc32fast::hash(&bytes),
        };
        Ok((manifest, bytes))
    }

    /// Tries a command on a copy of the state, and fails if the state grows.
    pub(super) fn check_growth<M: StateMachine>(&self, command: &[u8]) -> Result<(), Fault> {
        let mut state: M = codec::decode(&self.state).map_err(bad_state)?;
        run(&mut state, M::VERSION, self.progress.commands + 1, command)?;
        match codec::encode(&state).map_err(bad_state)?.len() > self.state.len() {
            true => Err(Fault::StateTooLarge(self.state.len())),
            false => Ok(()),
        }
    }

    fn restore<M: StateMachine>(&self) -> Result<M, Fault> {
        if self.progress.version > M::VERSION {
            return Err(Fault::NewerVersion(self.progress.version));
        }
        let state: M = codec::decode(&self.state).map_err(bad_state)?;
        if self.progress.version == M::VERSION {
            let restored = codec::encode(&state).map_err(bad_state)?;
            if codec::digest(&restored) != codec::digest(&self.state) {
                return Err(self.progress.diverged());
            }
        }
        Ok(state)
    }
}

impl Manifest {
    pub(super) fn describes(&self, snapshot: &[u8]) -> bool {
        snapshot.len() as u64 == self.size && crc32fast::hash(snapshot) == self.checksum
    }
}

impl Marks {
    fn push(&mut self, mark: Mark) {
        if self.0.len() == MAX_MARKS {
            self.0.pop_front();
        }
        self.0.push_back(mark);
    }

    /// Whether this copy has another digest for the same revision.
    fn contradict(&self, theirs: Option<Mark>) -> bool {
        theirs.is_some_and(|Mark(revision, digest)| {
            let found = self.0.binary_search_by_key(&revision, |mark| mark.0);
            found.is_ok_and(|index| self.0[index].1 != digest)
        })
    }
}

/// Encodes a command. One that cannot be decoded again would stop every copy, so it is rejected here.
pub(super) fn encode_command<M: StateMachine>(command: &M::Command) -> Result<Value, Fault> {
    let bytes = codec::encode(command).map_err(Fault::InvalidCommand)?;
    if bytes.len() > MAX_COMMAND_SIZE {
        return Err(Fault::CommandTooLarge(bytes.len()));
    }
    codec::decode::<M::Command>(&bytes).map_err(Fault::InvalidCommand)?;
    Ok(Value(bytes.into()))
}

pub(super) fn decode_output<M: StateMachine>(output: &Value) -> Result<M::Output, Fault> {
    codec::decode(&output.0).map_err(bad_output)
}

pub(super) fn to_bytes(record: &impl Encode<()>) -> Vec<u8> {
    minicbor::to_vec(record).expect("writing to a vector cannot fail")
}

fn run<M: StateMachine>(
    state: &mut M,
    version: u32,
    number: u64,
    command: &[u8],
) -> Result<M::Output, Fault> {
    let command =
        codec::decode(command).map_err(|reason| Fault::UnknownCommand { number, reason })?;
    let apply = || match version < M::VERSION {
        true => state.apply_earlier(version, command),
        false => Some(state.apply(command)),
    };
    let output = catch_unwind(AssertUnwindSafe(apply)).map_err(|panic| {
        let literal = panic.downcast_ref::<&str>().copied();
        let message = literal.or(panic.downcast_ref::<String>().map(String::as_str));
        let message = message.unwrap_or("no message").to_owned();
        Fault::Panicked { number, message }
    })?;
    output.ok_or(Fault::EarlierVersion(version))
}

fn bad_state(reason: String) -> Fault {
    let what = "the state";
    Fault::Serialization { what, reason }
}

fn bad_output(reason: String) -> Fault {
    let what = "an output";
    Fault::Serialization { what, reason }
}

#[cfg(test)]
mod tests;
