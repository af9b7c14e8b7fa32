use std::collections::HashMap;

use serde::{Deserialize, Serialize};

use super::*;

#[derive(Debug, Serialize, Deserialize)]
enum Command {
    /// Returns the new total.
    Add(u64),
    /// Sets the length of the padding.
    Pad(usize),
    /// Returns so many bytes.
    Echo(usize),
    Panic,
}

#[derive(Default, Serialize, Deserialize)]
struct Sum<const VERSION: u32 = 1> {
    total: u64,
    added: HashMap<u64, f64>,
    padding: String,
    /// Stands for a clock or any other input that differs between processes.
    #[serde(skip)]
    noise: String,
}

impl<const VERSION: u32> StateMachine for Sum<VERSION> {
    type Command = Command;
    type Output = String;
    const VERSION: u32 = VERSION;

    fn apply_earlier(&mut self, _: u32, command: Command) -> Option<String> {
        Some(self.apply(command))
    }

    fn apply(&mut self, command: Command) -> String {
        match command {
            Command::Add(n) => {
                self.total += n * u64::from(VERSION);
                self.added.insert(n, f64::NAN);
            }
            Command::Pad(length) => self.padding = " ".repeat(length),
            Command::Echo(length) => return " ".repeat(length),
            Command::Panic => panic!("total is {}", self.total),
        }
        format!("{}{}", self.total, self.noise)
    }
}

fn fresh<M: StateMachine>(id: u64) -> Core<M> {
    Core::new(id, None).unwrap()
}

fn batch<M: StateMachine>(core: &Core<M>, number: u64, command: M::Command) -> Batch {
    core.batch(number, vec![encode_command::<M>(&command).unwrap()])
}

/// Applies a batch at the next revision.
fn apply<M: StateMachine>(core: &mut Core<M>, batch: &Batch) -> Result<(), Fault> {
    core.apply(core.progress.revision + 1, &to_bytes(batch))
}

/// Makes a new batch, and applies it to its submitter's copy.
fn submit<M: StateMachine>(core: &mut Core<M>, command: M::Command) -> Batch {
    let batch = batch(core, core.progress.batches + 1, command);
    apply(core, &batch).unwrap();
    batch
}

fn restored<M: StateMachine, N: StateMachine>(from: &Core<M>, id: u64) -> Result<Core<N>, Fault> {
    let (manifest, bytes) = from.snapshot()?.seal::<M>(from.manifest)?;
    assert!(manifest.describes(&bytes) && !manifest.describes(&bytes[1..]));
    Core::new(id, Some((manifest, &bytes)))
}

fn applied(output: &str) -> Outcome {
    Outcome::Applied(vec![Value(codec::encode(&output).unwrap().into())])
}

#[test]
fn a_repeated_batch_is_applied_once_even_across_a_snapshot() {
    let mut a = fresh::<Sum>(1);
    let add = batch(&a, 1, Command::Add(5));
    assert_eq!(a.outcome(&add), Outcome::Pending);
    apply(&mut a, &add).unwrap();
    apply(&mut a, &add).unwrap();
    let mut b: Core<Sum> = restored(&a, 2).unwrap();
    apply(&mut b, &add).unwrap();
    assert_eq!((a.state.total, b.state.total), (5, 5));
    assert_eq!(a.outcome(&add), applied("5"));
}

#[test]
fn an_abandoned_batch_is_not_applied_after_a_later_one() {
    let mut a = fresh::<Sum>(1);
    let (abandoned, later) = (batch(&a, 1, Command::Add(1)), batch(&a, 2, Command::Add(2)));
    apply(&mut a, &later).unwrap();
    apply(&mut a, &abandoned).unwrap();
    assert_eq!(a.state.total, 2);
}

#[test]
fn a_submitter_behind_a_trim_finds_its_output_in_the_snapshot() {
    let (lagging, mut other) = (fresh::<Sum>(1), fresh::<Sum>(2));
    let add = batch(&lagging, 1, Command::Add(5));
    apply(&mut other, &add).unwrap();
    submit(&mut other, Command::Add(1));
    let caught_up: Core<Sum> = restored(&other, 1).unwrap();
    assert_eq!(caught_up.outcome(&add), applied("5"));
    assert_eq!(caught_up.state.total, 6);
}

#[test]
fn a_large_output_reaches_its_submitter_but_no_snapshot() {
    let mut a = fresh::<Sum>(1);
    let echo = submit(&mut a, Command::Echo(MAX_OUTPUT_BYTES));
    assert!(matches!(a.outcome(&echo), Outcome::Applied(_)));
    let reloaded: Core<Sum> = restored(&a, 1).unwrap();
    assert!(reloaded.manifest.size < 200);
    assert_eq!(reloaded.outcome(&echo), Outcome::Forgotten);
}

#[test]
fn a_forgotten_submitter_cannot_repeat_a_batch_but_can_make_a_new_one() {
    let mut a = fresh::<Sum>(0);
    let add = submit(&mut a, Command::Add(1));
    for submitter in 1..=MAX_SUBMITTERS as u64 {
        let other = Batch {
            submitter,
            ..batch(&a, 1, Command::Pad(0))
        };
        apply(&mut a, &other).unwrap();
    }
    assert_eq!(a.progress.submitters.len(), MAX_SUBMITTERS);
    apply(&mut a, &add).unwrap();
    assert_eq!((a.outcome(&add), a.state.total), (Outcome::Forgotten, 1));
    let next = submit(&mut a, Command::Add(1));
    assert_eq!(a.outcome(&next), applied("2"));
}

#[test]
fn hash_order_and_nan_are_not_divergence() {
    let (mut a, mut b) = (fresh::<Sum>(1), fresh::<Sum>(2));
    for n in 0..100 {
        apply(&mut b, &submit(&mut a, Command::Add(n))).unwrap();
        apply(&mut a, &submit(&mut b, Command::Add(n + 100))).unwrap();
        b = restored(&a, 2).unwrap();
    }
    assert_eq!(b.state.added.len(), 200);
}

#[test]
fn a_different_state_or_output_is_found_at_the_next_batch() {
    let spoilers: [fn(&mut Sum); 2] = [|sum| sum.padding.push('!'), |sum| sum.noise.push('!')];
    for spoil in spoilers {
        let (mut a, mut b) = (fresh::<Sum>(1), fresh::<Sum>(2));
        spoil(&mut b.state);
        apply(&mut b, &submit(&mut a, Command::Add(1))).unwrap();
        let next = submit(&mut a, Command::Add(1));
        assert_eq!(apply(&mut b, &next), Err(Fault::Diverged { commands: 1 }));
    }
}

#[test]
fn a_large_state_is_measured_less_often_and_still_compared() {
    let mut a = fresh::<Sum>(1);
    submit(&mut a, Command::Pad(100_000));
    for _ in 0..99 {
        submit(&mut a, Command::Echo(0));
    }
    assert!(a.state_marks.0.len() < 15, "{}", a.state_marks.0.len());
    let mut b: Core<Sum> = restored(&a, 2).unwrap();
    b.state.padding.push('!');
    let found = (0..20).find_map(|_| apply(&mut b, &submit(&mut a, Command::Echo(0))).err());
    assert!(matches!(found, Some(Fault::Diverged { .. })));
}

#[test]
fn a_newer_version_reads_the_old_log_and_stops_the_old_version() {
    let (mut old, mut new) = (fresh::<Sum>(1), fresh::<Sum<2>>(2));
    for _ in 0..3 {
        apply(&mut new, &submit(&mut old, Command::Add(1))).unwrap();
    }
    let mut new: Core<Sum<2>> = restored(&old, 2).unwrap();
    let mut other: Core<Sum<2>> = restored(&old, 3).unwrap();
    let first = submit(&mut new, Command::Add(1));
    apply(&mut other, &first).unwrap();
    apply(&mut new, &submit(&mut other, Command::Add(1))).unwrap();
    assert_eq!(new.state.total, 7);
    assert_eq!(apply(&mut old, &first), Err(Fault::NewerVersion(2)));
    assert_eq!(
        restored::<_, Sum>(&new, 1).err(),
        Some(Fault::NewerVersion(2))
    );
}

#[test]
fn an_unknown_command_a_panic_and_garbage_are_errors() {
    let mut a = fresh::<Sum>(1);
    let unknown = a.batch(1, vec![Value(codec::encode(&"Multiply").unwrap().into())]);
    let fault = apply(&mut a, &unknown).unwrap_err().to_string();
    assert!(
        fault.starts_with("command 1 cannot be decoded (unknown variant `Multiply`"),
        "{fault}"
    );

    let mut a = fresh::<Sum>(1);
    submit(&mut a, Command::Add(3));
    let panic = batch(&a, 2, Command::Panic);
    let message = "total is 3".to_owned();
    assert_eq!(
        apply(&mut a, &panic),
        Err(Fault::Panicked { number: 2, message })
    );

    assert!(matches!(
        fresh::<Sum>(1).apply(1, b"open"),
        Err(Fault::Damaged(_))
    ));
}

#[test]
fn a_snapshot_is_due_when_the_log_is_as_large_as_the_last_one() {
    let mut a = fresh::<Sum>(1);
    let batches_until = |core: &mut Core<Sum>, backlog| {
        let before = core.progress.batches;
        while core.backlog() < backlog {
            submit(core, Command::Echo(0));
        }
        core.progress.batches - before
    };
    assert!((900..1_024).contains(&batches_until(&mut a, Backlog::Long)));
    assert!((900..1_024).contains(&batches_until(&mut a, Backlog::Full)));
    submit(&mut a, Command::Pad(3 << 20));
    let mut a = restored(&a, 1).unwrap();
    assert!((2_700..3_072).contains(&batches_until(&mut a, Backlog::Long)));
}

#[test]
fn a_state_past_the_limit_is_noticed_at_once_and_may_only_shrink() {
    let mut a = fresh::<Sum>(1);
    for mebibytes in 1..=8 {
        assert!(!a.is_too_large());
        submit(&mut a, Command::Pad(mebibytes << 20));
    }
    assert!(a.is_too_large());
    let snapshot = a.snapshot().unwrap();
    let check = |command| snapshot.check_growth::<Sum>(&codec::encode(&command).unwrap());
    assert!(matches!(
        check(Command::Add(1)),
        Err(Fault::StateTooLarge(_))
    ));
    assert_eq!(check(Command::Pad(0)), Ok(()));
    submit(&mut a, Command::Pad(0));
    assert!(!a.is_too_large());
}

#[test]
fn what_cannot_be_read_back_is_never_stored() {
    #[derive(Default, Serialize, Deserialize)]
    struct Lossy {
        #[serde(skip_deserializing)]
        text: String,
    }
    #[derive(Serialize, Deserialize)]
    struct Set(
        #[serde(skip_serializing_if = "String::is_empty")] String,
        u8,
    );
    impl StateMachine for Lossy {
        type Command = Set;
        type Output = ();
        fn apply(&mut self, Set(text, _): Set) {
            self.text = text;
        }
    }
    let encode = |length| encode_command::<Lossy>(&Set(" ".repeat(length), 0));
    assert!(matches!(encode(0), Err(Fault::InvalidCommand(_))));
    assert!(matches!(
        encode(MAX_COMMAND_SIZE),
        Err(Fault::CommandTooLarge(_))
    ));

    let mut a = fresh::<Lossy>(1);
    submit(&mut a, Set("kept".into(), 0));
    let sealed = a.snapshot().unwrap().seal::<Lossy>(a.manifest);
    assert!(matches!(sealed, Err(Fault::Serialization { .. })));
}

#[test]
fn a_log_that_was_upgraded_under_0_3_is_replayed_as_it_was_then() {
    /// Has no `apply_earlier`.
    #[derive(Default, Serialize, Deserialize)]
    struct Upgraded(Sum<2>);
    impl StateMachine for Upgraded {
        type Command = Command;
        type Output = String;
        const VERSION: u32 = 2;
        fn apply(&mut self, command: Command) -> String {
            self.0.apply(command)
        }
    }

    let (old, mut new) = (
        submit(&mut fresh::<Sum>(1), Command::Add(1)),
        fresh::<Sum<2>>(2),
    );
    apply(&mut new, &old).unwrap();
    let batches = [old, submit(&mut new, Command::Add(10))];
    let replay = |keeps_rules| {
        let log = batches.clone().map(|batch| {
            to_bytes(&Batch {
                keeps_rules,
                ..batch
            })
        });
        let mut core = fresh::<Upgraded>(3);
        core.replay((1..).zip(log.iter().map(|bytes| &bytes[..])))
            .map(|()| core.state.0.total)
    };
    assert_eq!(replay(None).unwrap(), 22);
    assert!(matches!(replay(Some(true)), Err(Fault::EarlierVersion(1))));
}
