//! Whether the order in which everything was done explains what clients were told.
//!
//! Every answer names a revision, and every change was watched: there is no order to search for. It is
//! left to check that the revisions agree with real time, that each answer is right where it stands, and
//! that no request has made two changes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use super::asker::{Call, What};

/// How long after a request was sent it may be begun, as the page says, and how long until its change is
/// committed, by the next leader perhaps, and watched.
const LIFETIME: Duration = Duration::from_millis(5_000 + 2_000);

/// A change as it was watched.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) revision: u64,
    pub(crate) key: String,
    pub(crate) value: Option<String>,
    pub(crate) seen: Duration,
}

/// What there was to judge.
#[derive(Default)]
pub(crate) struct Verdict {
    requests: usize,
    answered: usize,
    refused: BTreeMap<String, usize>,
    silent_done: usize,
    changes: usize,
    latest_answer: Duration,
    latest_change: Duration,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Verdict {
            requests,
            answered,
            refused,
            silent_done,
            changes,
            latest_answer,
            latest_change,
        } = self;
        write!(
            f,
            "{requests} requests, {answered} answered, {changes} changes, each by one request, \
             {silent_done} of them without an answer; the latest answer {latest_answer:.1?} after its \
             request, the latest change seen {latest_change:.1?} after it"
        )?;
        for (refusal, times) in refused {
            write!(f, "\n{times:6} answered {refusal}")?;
        }
        Ok(())
    }
}

/// What each key held, by revision.
struct States<'a>(BTreeMap<&'a str, BTreeMap<u64, Option<&'a str>>>);

impl<'a> States<'a> {
    /// The value of a key at a revision, and the revision that made it so.
    fn at(&self, key: &str, revision: u64) -> (u64, Option<&'a str>) {
        let of_key = self.0.get(key);
        let last = of_key.and_then(|states| states.range(..=revision).next_back());
        last.map_or((0, None), |(made, value)| (*made, *value))
    }
}

/// # Panics
/// At the first thing that cannot be explained.
pub(crate) fn judge(calls: &[Call], changes: &[Change]) -> Verdict {
    let mut states = States(BTreeMap::new());
    let mut writers: BTreeMap<&str, &Call> = BTreeMap::new();
    for call in calls {
        if let What::Put(value) | What::Swap { value, .. } = &call.what {
            writers.insert(value, call);
        }
    }
    let mut verdict = Verdict {
        requests: calls.len(),
        changes: changes.len(),
        ..Verdict::default()
    };
    let (mut done, mut deletes) = (BTreeMap::new(), BTreeMap::<&str, BTreeSet<u64>>::new());
    for change in changes {
        let Change {
            revision,
            key,
            value,
            seen,
        } = change;
        let of_key = states.0.entry(key).or_default();
        of_key.insert(*revision, value.as_deref());
        let Some(value) = value else {
            deletes.entry(key).or_default().insert(*revision);
            continue;
        };
        let writer = writers[value.as_str()];
        let before = done.insert(value.as_str(), *revision);
        assert_eq!(before, None, "done twice, again in {change:?}: {writer:?}");
        let took = seen.saturating_sub(writer.sent_again);
        assert!(
            took <= testkit::time_limit(LIFETIME),
            "done {took:?} after it was sent: {writer:?}"
        );
        verdict.latest_change = verdict.latest_change.max(took);
        verdict.silent_done += usize::from(writer.answer.is_none());
    }
    for call in calls {
        let Some((at, answer)) = &call.answer else {
            continue;
        };
        let took = at.saturating_sub(call.sent_again);
        verdict.latest_answer = verdict.latest_answer.max(took);
        verdict.answered += 1;
        if let Some(error) = answer["error"].as_str() {
            let message = answer["message"].as_str().unwrap_or_default();
            let refused = format!("{error} ({message})");
            *verdict.refused.entry(refused).or_default() += 1;
            check_refusal(call, error, &done);
        } else {
            check_answer(call, &states, &done, &mut deletes);
        }
    }
    let unsure = |key: &str| {
        let unsure = calls.iter().filter(|call| {
            let error = call.answer.as_ref().map(|(_, answer)| &answer["error"]);
            let in_doubt = error.is_none_or(|error| error == "unknown");
            call.what == What::Delete && call.key == key && in_doubt
        });
        unsure.count()
    };
    for (key, left) in &deletes {
        let most = unsure(key);
        let count = left.len();
        assert!(count <= most, "{key} was deleted {count} times unasked");
    }
    check_order(calls);
    verdict
}

/// A client that was told that nothing was done was told the truth.
fn check_refusal(call: &Call, error: &str, done: &BTreeMap<&str, u64>) {
    if let What::Put(value) | What::Swap { value, .. } = &call.what {
        let is_done = done.contains_key(value.as_str());
        assert!(
            !is_done || error == "unknown",
            "and yet it was done: {call:?}"
        );
    }
}

fn check_answer(
    call: &Call,
    states: &States,
    done: &BTreeMap<&str, u64>,
    deletes: &mut BTreeMap<&str, BTreeSet<u64>>,
) {
    let (_, answer) = call.answer.as_ref().expect("it was looked at");
    let revision = answer["revision"].as_u64().expect("a revision");
    let (made, held) = states.at(&call.key, revision);
    let applied = answer["applied"] == true;
    match &call.what {
        What::Get => {
            assert_eq!(answer["value"].as_str(), held, "{call:?}");
            let modified = answer["modified"].as_u64();
            assert_eq!(modified, held.map(|_| made), "{call:?}");
        }
        What::Put(value) | What::Swap { value, .. } if applied => {
            assert_eq!(done.get(value.as_str()), Some(&revision), "{call:?}");
            if let What::Swap { expected, .. } = &call.what {
                let (_, before) = states.at(&call.key, revision - 1);
                assert_eq!(before, expected.as_deref(), "{call:?}");
            }
        }
        What::Put(_) => panic!("a put depends on nothing: {call:?}"),
        What::Swap { expected, value } => {
            assert!(!done.contains_key(value.as_str()), "{call:?}");
            // A copy is told of the key as it stands by then.
            let first = answer.get("repeated").is_none();
            assert!(!first || held != expected.as_deref(), "{call:?}");
        }
        What::Delete if applied => {
            let mut own = deletes.get_mut(call.key.as_str());
            let was_there = own.as_mut().is_some_and(|own| own.remove(&revision));
            assert!(was_there, "{call:?}");
        }
        What::Delete => {
            let first = answer.get("repeated").is_none();
            assert!(!first || held.is_none(), "{call:?}");
        }
    }
}

/// Revisions agree with real time: a call that begins after the answer to another sees at least as much.
fn check_order(calls: &[Call]) {
    let mut moments = Vec::new();
    for (number, call) in calls.iter().enumerate() {
        if let Some((at, answer)) = &call.answer
            && let Some(revision) = answer["revision"].as_u64()
        {
            moments.push((call.sent, false, number, revision));
            moments.push((*at, true, number, revision));
        }
    }
    moments.sort_unstable();
    let (mut newest, mut floors) = (0, BTreeMap::new());
    for (_, is_answer, number, revision) in moments {
        if !is_answer {
            floors.insert(number, newest);
            continue;
        }
        let (floor, writes) = (floors[&number], calls[number].made().is_some());
        assert!(
            revision > floor || (revision == floor && !writes),
            "{:?} is of a time before revision {floor}, which had been told",
            calls[number]
        );
        newest = newest.max(revision);
    }
}
