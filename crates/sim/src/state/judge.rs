//! Compares the callers' answers with the model of the committed log.

use super::*;

/// What has been established.
#[derive(Clone, Debug, Default)]
pub(crate) struct Judge {
    pub(super) model: Model,
    /// When each revision was made.
    pub(super) made_at: BTreeMap<u64, Micros>,
    /// What each revision was made by.
    pub(super) made_by: BTreeMap<u64, Write>,
    /// What each marked write came to, wherever it stood in the log.
    pub(super) outcomes: BTreeMap<u64, Vec<Outcome>>,
    /// Marks of writes that were answered as not done.
    pub(super) never: BTreeSet<u64>,
    pub(super) revoked: BTreeMap<LeaseId, Answer>,
    /// Until when, in true time, a lease is its holder's.
    pub(super) promised: BTreeMap<LeaseId, Micros>,
    pub(super) ended: BTreeMap<LeaseId, (Micros, bool)>,
    /// The greatest revision that a caller was told of.
    pub(super) floor: u64,
    /// The token of each lock's last holder, and when it was last taken.
    pub(super) tokens: BTreeMap<u64, u64>,
    pub(super) taken_at: BTreeMap<u64, Micros>,
}

impl Judge {
    /// The next entry of the log.
    pub(super) fn learn(&mut self, at: At, entry: &Entry) {
        let before = self.model.revision();
        let outcome = self.model.apply(entry);
        if self.model.revision() > before {
            self.made_at.insert(self.model.revision(), at.now);
        }
        let Some(outcome) = outcome else { return };
        if self.model.revision() > before {
            self.made_by
                .insert(self.model.revision(), outcome.write.clone());
        }
        for lease in &outcome.ended {
            let expired = matches!(outcome.write, Write::Expire(_));
            self.ended.insert(*lease, (at.now, expired));
            if expired {
                self.check_lease(at, *lease);
            }
        }
        if let Write::Revoke(lease) = &outcome.write
            && outcome.done
            && !outcome.ended.is_empty()
        {
            self.revoked.insert(*lease, outcome.answer.clone());
        }
        if let Some(mark) = mark_of(&outcome.write) {
            let again = self.outcomes.entry(mark).or_default();
            let twice = outcome.done && again.iter().any(|earlier| earlier.done);
            again.push(outcome.clone());
            if twice || outcome.done && self.never.contains(&mark) {
                at.broken(
                    Checker::ExactlyOnce,
                    format_args!("carries out what it should not: {:?}", self.outcomes[&mark]),
                );
            }
        }
    }

    /// No lease expires while its holder may count on it.
    fn check_lease(&self, at: At, lease: LeaseId) {
        let Some((ended, true)) = self.ended.get(&lease) else {
            return;
        };
        let promised = self.promised.get(&lease).copied().unwrap_or(0);
        if *ended < promised {
            at.broken(
                Checker::LeaseExpiry,
                format_args!(
                    "lease {lease} ended at {ended} us and was promised until {promised} us"
                ),
            );
        }
    }

    pub(super) fn applied(&self, at: At, applied: Index, revision: u64) {
        let right = self.model.revision_at(applied);
        if revision != right {
            at.broken(
                Checker::StateModel,
                format_args!("is at revision {revision} after {applied}, which is {right}"),
            );
        }
    }

    /// An answer to a caller.
    pub(super) fn answered(&mut self, at: At, call: &Call, result: &Result<Answer, RequestError>) {
        let mark = match &call.operation {
            Operation::Write(write) => mark_of(write),
            _ => None,
        };
        match result {
            Ok(done) => self.done(at, call, mark, done),
            Err(error) => self.not_done(at, call, mark, error),
        }
    }

    pub(super) fn done(&mut self, at: At, call: &Call, mark: Option<u64>, done: &Answer) {
        let wrong = match (&call.operation, done) {
            (Operation::Write(Write::Revoke(lease)), Answer::Written(told)) => {
                let right = self.revoked.get(lease) == Some(&Answer::Written(*told));
                (!right).then(|| format!("{:?}", self.revoked.get(lease)))
            }
            (Operation::Write(_), Answer::Written(_) | Answer::Transacted(_)) => {
                self.denies(mark, done)
            }
            (Operation::Range(request), Answer::Range(told)) => self.model.misread(request, told),
            (Operation::Get(key), Answer::Read(told)) => {
                let right = self.model.reading(key, told.revision);
                (right != *told).then(|| format!("{right:?}"))
            }
            (
                Operation::Write(Write::Grant { .. }) | Operation::KeepAlive(_),
                Answer::Granted(told),
            ) => {
                self.granted(at, call, told);
                None
            }
            (Operation::Lease(lease), Answer::Lease(told)) => {
                let ttl_ms = self.model.leases().get(lease).copied();
                let gone = self
                    .ended
                    .get(lease)
                    .is_some_and(|(ended, _)| *ended < call.asked);
                let right = told.lease == *lease
                    && told.remaining_ms <= told.ttl_ms
                    && ttl_ms.is_none_or(|ttl_ms| ttl_ms == told.ttl_ms)
                    && !gone;
                (!right).then(|| format!("its time to live is {ttl_ms:?}, gone: {gone}"))
            }
            (Operation::Leases(after), Answer::Leases(told)) => {
                let known = |lease: &LeaseId| {
                    self.model.leases().contains_key(lease)
                        || self
                            .ended
                            .get(lease)
                            .is_some_and(|(ended, _)| *ended >= call.asked)
                };
                let right =
                    told.is_sorted() && told.iter().all(|lease| lease > after && known(lease));
                (!right).then(|| format!("there are {:?}", self.model.leases()))
            }
            _ => Some("another kind of answer".to_owned()),
        };
        if let Some(right) = wrong {
            at.broken(
                Checker::StateModel,
                format_args!("{:?} was answered {done:?}; it is {right}", call.operation),
            );
        }
        let (revision, writes) = match done {
            Answer::Transacted(told) => (told.revision, self.changed(mark)),
            Answer::Written(told) => {
                // The end of a lease without keys is no change.
                let made_by = self.made_by.get(&told.revision);
                let writes =
                    matches!((&call.operation, made_by), (Operation::Write(a), Some(b)) if a == b);
                (told.revision, writes)
            }
            Answer::Range(told) => (told.revision, false),
            Answer::Read(told) => (told.revision, false),
            _ => return,
        };
        let in_time = revision > call.floor || revision == call.floor && !writes;
        if !in_time {
            at.broken(
                Checker::StateOrder,
                format_args!(
                    "{:?} was answered {done:?}, revision {} was seen before it was asked",
                    call.operation, call.floor
                ),
            );
        }
        self.floor = self.floor.max(revision);
    }

    /// Whether a marked write made a revision.
    pub(super) fn changed(&self, mark: Option<u64>) -> bool {
        let outcomes = mark.and_then(|mark| self.outcomes.get(&mark));
        let mut done = outcomes
            .into_iter()
            .flatten()
            .filter(|outcome| outcome.done);
        done.any(|outcome| {
            self.model.revision_at(outcome.index) > self.model.revision_at(outcome.index.previous())
        })
    }

    /// What a marked write came to, if it is not this.
    fn denies(&self, mark: Option<u64>, told: &Answer) -> Option<String> {
        let outcomes = mark.and_then(|mark| self.outcomes.get(&mark));
        let mut done = outcomes
            .into_iter()
            .flatten()
            .filter(|outcome| outcome.done);
        let done = done.next();
        let right = done.is_some_and(|outcome| same(&outcome.answer, told));
        (!right).then(|| format!("{done:?}"))
    }

    pub(super) fn granted(&mut self, at: At, call: &Call, told: &replica::LeaseGrant) {
        let lease = told.lease;
        let right = self.model.grant_of(lease);
        let ended = self.ended.get(&lease).copied();
        let gone = ended.is_some_and(|(ended, _)| ended < call.asked);
        let of_another = matches!(call.operation, Operation::KeepAlive(asked) if asked != lease);
        let ttl_differs = right.is_some_and(|right| right.ttl_ms != told.ttl_ms);
        if gone || of_another || ttl_differs || right.is_none() && ended.is_none() {
            at.broken(
                Checker::StateModel,
                format_args!(
                    "{:?} was answered {told:?}; it is {right:?}, {ended:?}",
                    call.operation
                ),
            );
        }
        // By the slowest clock that counts from the question, or the fastest from the answer.
        let micros = u128::from(told.ttl_ms) * 1_000 * 1_000_000;
        let lives = micros / (1_000_000 + u128::from(told.drift_ppm));
        let until = call.asked + (lives as Micros).saturating_sub(2);
        let promised = self.promised.entry(lease).or_default();
        *promised = until.max(*promised);
        self.check_lease(at, lease);
    }

    fn not_done(&mut self, at: At, call: &Call, mark: Option<u64>, error: &RequestError) {
        let said = match error {
            // It may have been done, or may yet be.
            RequestError::Unknown => return,
            RequestError::NoSuchLease => Some(Answer::NoSuchLease),
            RequestError::Refused(_) => Some(Answer::Refused(String::new())),
            RequestError::Full(limit) => {
                self.check_room(at, call, *limit);
                None
            }
            RequestError::TimedOut
            | RequestError::TooLarge
            | RequestError::Busy
            | RequestError::NotYet(_) => None,
        };
        let lease = match &call.operation {
            Operation::KeepAlive(lease)
            | Operation::Lease(lease)
            | Operation::Write(Write::Revoke(lease)) => Some(*lease),
            _ => None,
        };
        if let Some(lease) = lease.filter(|_| said == Some(Answer::NoSuchLease))
            && self.model.leases().contains_key(&lease)
        {
            at.broken(
                Checker::StateModel,
                format_args!("{:?} was answered {error:?}, and it lives", call.operation),
            );
        }
        let Some(mark) = mark else { return };
        let done = match &said {
            Some(said) => self.denies(Some(mark), said),
            None => {
                self.never.insert(mark);
                let outcomes = self.outcomes.get(&mark).into_iter().flatten();
                let done: Vec<&Outcome> = outcomes.filter(|outcome| outcome.done).collect();
                (!done.is_empty()).then(|| format!("{done:?}"))
            }
        };
        if let Some(done) = done {
            at.broken(
                Checker::ExactlyOnce,
                format_args!(
                    "{:?} was answered {error:?}, it came to {done}",
                    call.operation
                ),
            );
        }
    }

    /// A write is refused for want of room only if, at some time since it was asked for, the state was so large that
    /// the write might not have fitted.
    fn check_room(&self, at: At, call: &Call, limit: u64) {
        let bytes = self.model.most_bytes_since(call.floor);
        let most = match &call.operation {
            Operation::Write(write) => largest(write),
            _ => 0,
        };
        if bytes + most <= limit as usize {
            at.broken(
                Checker::StateModel,
                format_args!(
                    "{:?} was refused for want of room, with {bytes} of {limit} bytes taken",
                    call.operation
                ),
            );
        }
    }

    /// An answer to a caller of a single key.
    pub(super) fn single(&mut self, at: At, operation: &Operation, done: &Answer) {
        let (revision, wrong) = match (operation, done) {
            (Operation::Get(key), Answer::Read(told)) => {
                let right = self.model.reading(key, told.revision);
                (
                    told.revision,
                    (right != *told).then(|| format!("{right:?}")),
                )
            }
            (Operation::Write(write), Answer::Written(told)) => {
                let made_by = self.made_by.get(&told.revision);
                let wrong = told.applied && made_by != Some(write);
                (told.revision, wrong.then(|| format!("{made_by:?}")))
            }
            _ => return,
        };
        if let Some(right) = wrong {
            at.broken(
                Checker::StateModel,
                format_args!("{operation:?} was answered {done:?}; it is {right}"),
            );
        }
        self.floor = self.floor.max(revision);
    }

    /// What a watch was told.
    pub(super) fn watched(&mut self, at: At, range: &KeyRange, from: Cursor, watched: &Watched) {
        let wrong = match watched {
            Watched::Unavailable | Watched::Refused(_) => None,
            Watched::Compacted { oldest } => {
                let right = from.revision < *oldest
                    && oldest
                        .checked_sub(1)
                        .is_some_and(|c| self.model.was_compacted_to(c));
                (!right).then(|| format!("kept from {} on", self.model.compacted() + 1))
            }
            Watched::Events { events, next } => {
                let right = self.model.changes(range, from, *next);
                let far = Cursor::from(self.model.revision() + 1).max(from);
                let same = right.iter().copied().eq(events) && *next >= from && *next <= far;
                if let Some(last) = events.last() {
                    self.floor = self.floor.max(last.revision());
                }
                (!same).then(|| format!("{right:?} up to {far:?} at most"))
            }
        };
        if let Some(right) = wrong {
            at.broken(
                Checker::WatchCompleteness,
                format_args!(
                    "a watch of {range:?} from {from:?} is told {watched:?}; it is {right}"
                ),
            );
        }
    }

    /// A change that a watch should have been told of by now.
    pub(super) fn owed(&self, watcher: &Watcher, due: Micros) -> Option<String> {
        let end = Cursor::from(self.model.revision() + 1);
        let changes = self.model.changes(&watcher.range, watcher.cursor, end);
        let mut owed = changes.into_iter();
        let first = owed.next()?;
        let made_at = self.made_at[&first.revision()];
        (made_at < due).then(|| format!("{first:?} of {made_at} us"))
    }

    /// A lock is taken; hosts that hold it now, with their tokens.
    pub(super) fn took(
        &mut self,
        at: At,
        lock: u64,
        permits: usize,
        token: u64,
        holders: &[(usize, u64)],
    ) {
        if holders.len() > permits {
            at.broken(
                Checker::LockExclusion,
                format_args!("lock {lock} has {permits} places and is held by {holders:?}"),
            );
        }
        self.taken_at.insert(lock, at.now);
        let before = self.tokens.insert(lock, token).unwrap_or(0);
        if permits == 1 && token <= before {
            at.broken(
                Checker::LockTokens,
                format_args!("holds lock {lock} with token {token}, the one before had {before}"),
            );
        }
    }

    /// Everything that a node holds.
    pub(super) fn check_store(&self, name: &Name, store: &Store) {
        let (applied, revision) = (store.applied(), store.revision());
        assert_eq!(
            revision,
            self.model.revision_at(applied),
            "{}: {name} after {applied}",
            Checker::StateModel
        );
        for range in [
            KeyRange::Prefix(Bytes::new()),
            KeyRange::Prefix("_/".into()),
        ] {
            let mut request = RangeRequest::all(range.clone());
            let mut pairs = Vec::new();
            loop {
                let page = store.range(&request);
                request.after = page.pairs.last().map(|last| Value(last.key.clone()));
                pairs.extend(page.pairs);
                if !page.more {
                    break;
                }
            }
            let right = self.model.range_at(&range, revision);
            assert_eq!(pairs, right, "{}: what {name} holds", Checker::StateModel);
            let mut from = Cursor::from(store.compacted() + 1);
            while from.revision <= revision {
                let Watched::Events { events, next } = store.changes(&range, from) else {
                    panic!("{}: {name} keeps less than it says", Checker::StateModel);
                };
                let right = self.model.changes(&range, from, next);
                let same = right.into_iter().eq(&events) && next > from;
                assert!(
                    same,
                    "{}: what {name} keeps from {from:?}",
                    Checker::StateModel
                );
                from = next;
            }
        }
        let compacted = store.compacted();
        let right = match applied == self.model.applied() {
            true => compacted == self.model.compacted(),
            false => self.model.was_compacted_to(compacted),
        };
        assert!(
            right,
            "{}: {name} keeps from {compacted}",
            Checker::StateModel
        );
    }
}

/// The most bytes that a write can add to the state.
fn largest(write: &Write) -> usize {
    let pair = |key: &Bytes, value: usize| key.len() + value + replica::PAIR_OVERHEAD;
    match write {
        Write::Put { key, value, .. } => pair(key, value.len()),
        Write::Transaction(Transaction {
            then, otherwise, ..
        }) => {
            let actions = then.iter().chain(otherwise);
            let bytes = actions.map(|action| match action {
                Action::Put { key, value, .. } => pair(key, value.len()),
                Action::Add { key, .. } => pair(key, 20),
                Action::Delete(_) | Action::Get { .. } => 0,
            });
            bytes.sum()
        }
        _ => 0,
    }
}

/// By what a write is known again.
fn mark_of(write: &Write) -> Option<u64> {
    match write {
        Write::Put { value, .. } => mark_in(value),
        Write::Transaction(transaction) => match transaction.then.first()? {
            Action::Get {
                range: KeyRange::Key(key),
                ..
            } => mark_in(key),
            _ => None,
        },
        _ => None,
    }
}

pub(super) fn mark_in(text: &[u8]) -> Option<u64> {
    let text = std::str::from_utf8(text.strip_prefix(b"id/")?).ok()?;
    text.split(' ').next()?.parse().ok()
}
