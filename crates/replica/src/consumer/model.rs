//! Identical messages pass a modelled broker, and a consumer that crashes between any two steps.

use std::collections::{BTreeSet, VecDeque};

use protocol::channel::keys::Nonces;
use testsize::sized;

use super::{Judgement, Receipt, Receipts};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Flaw {
    None,
    RestoresFiles,
    ForgetsSessions,
    ReusesIds,
}

/// A precaution that the consumer leaves out.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Omitted {
    Nothing,
    Stamp,
    Expiry,
    Distrust,
}

#[derive(Clone, Default)]
struct Broker {
    is_subscribed: bool,
    last_id: u16,
    /// Each message's packet id, its true number, and whether it has been sent.
    queue: VecDeque<(u16, u64, bool)>,
    retained: Option<String>,
}

struct World {
    flaw: Flaw,
    omitted: Omitted,
    random: Nonces,
    broker: Broker,
    file: Broker,
    receipt: Option<(Receipt, String)>,
    published: u64,
    committed: BTreeSet<u64>,
    repeated: u64,
    wrongly_skipped: u64,
}

impl World {
    fn draw(&mut self) -> u64 {
        self.random.draw()
    }

    /// Lets the broker act. Returns `None` if the connection ends.
    fn step(&mut self) -> Option<()> {
        if self.broker.is_subscribed && self.broker.queue.len() < 6 && self.draw().is_multiple_of(3)
        {
            let Broker { last_id, queue, .. } = &mut self.broker;
            *last_id = match self.flaw {
                Flaw::ReusesIds => (1..9).find(|id| queue.iter().all(|it| it.0 != *id))?,
                _ => *last_id % u16::MAX + 1,
            };
            self.published += 1;
            queue.push_back((*last_id, self.published, false));
        }
        match (self.draw() % 40, self.flaw) {
            (0, Flaw::RestoresFiles) => self.broker = self.file.clone(),
            (0, Flaw::ForgetsSessions) => {
                self.broker = Broker {
                    retained: self.broker.retained.take(),
                    ..Broker::default()
                }
            }
            (1..5, _) => {}
            (5, _) => {
                self.file = self.broker.clone();
                return Some(());
            }
            _ => return Some(()),
        }
        None
    }

    fn connection(&mut self) -> Option<()> {
        self.step()?;
        let (receipt, own_stamp) = self.receipt.clone().unwrap_or_default();
        let retained = match self.omitted {
            Omitted::Stamp => Some(own_stamp),
            Omitted::Distrust => self.broker.retained.clone(),
            _ => self
                .broker
                .retained
                .clone()
                .filter(|_| self.flaw != Flaw::ReusesIds),
        };
        let mut receipts = Receipts::resume(receipt, retained.as_deref());
        if self.broker.queue.is_empty()
            && receipts.has_expired(None)
            && self.omitted != Omitted::Expiry
        {
            self.step()?;
            self.receipt = receipts.retire().map(|it| (it, receipts.retained(0)));
        }
        self.step()?;
        self.broker.is_subscribed = true;
        loop {
            self.batch(&mut receipts)?;
        }
    }

    fn batch(&mut self, receipts: &mut Receipts) -> Option<()> {
        let (received, limit) = (self.broker.queue.clone(), 1 + self.draw() % 4);
        self.broker.queue.iter_mut().for_each(|it| it.2 = true);
        self.step()?;
        let mut batch = Vec::new();
        for (id, number, was_sent) in received.into_iter().take(limit as usize) {
            if receipts.judge(id, 0, was_sent) == Judgement::Committed {
                self.wrongly_skipped += u64::from(!self.committed.contains(&number));
                self.acknowledge()?;
            } else {
                batch.push((id, number));
            }
        }
        if batch.is_empty() {
            return Some(());
        }
        let stamp = self.draw();
        self.broker.retained = Some(receipts.retained(stamp));
        // The commit can succeed although the connection has ended.
        let is_connected = self.step();
        if is_connected.is_some() || self.draw().is_multiple_of(2) {
            let receipt = receipts.receipt(stamp, batch.iter().map(|(id, _)| (*id, 0)).collect());
            receipts.on_committed(&receipt);
            self.receipt = Some((receipt, receipts.retained(stamp)));
            self.repeated += batch
                .iter()
                .filter(|it| !self.committed.insert(it.1))
                .count() as u64;
        }
        is_connected?;
        batch.iter().try_for_each(|_| self.acknowledge())
    }

    fn acknowledge(&mut self) -> Option<()> {
        self.step()?;
        self.broker.queue.pop_front().map(drop)
    }
}

fn run(seed: u8, flaw: Flaw, omitted: Omitted) -> World {
    let broker = Broker {
        last_id: u16::MAX - 100,
        ..Broker::default()
    };
    let mut world = World {
        flaw,
        omitted,
        random: Nonces::new(&[seed; 32]),
        file: broker.clone(),
        broker,
        receipt: None,
        published: 0,
        committed: BTreeSet::new(),
        repeated: 0,
        wrongly_skipped: 0,
    };
    while world.published < 3_000 {
        world.connection();
    }
    world
}

#[test]
fn nothing_unhandled_is_skipped_and_a_sound_broker_gives_an_exact_count() {
    for seed in 0..sized(1, 10) {
        for flaw in [
            Flaw::None,
            Flaw::RestoresFiles,
            Flaw::ForgetsSessions,
            Flaw::ReusesIds,
        ] {
            let world = run(seed, flaw, Omitted::Nothing);
            assert_eq!(world.wrongly_skipped, 0, "seed {seed}, {flaw:?}");
            assert_eq!(
                world.repeated == 0,
                matches!(flaw, Flaw::None | Flaw::ForgetsSessions),
                "seed {seed}, {flaw:?}"
            );
        }
    }
}

#[test]
fn each_precaution_is_needed() {
    for (flaw, omitted) in [
        (Flaw::RestoresFiles, Omitted::Stamp),
        (Flaw::ForgetsSessions, Omitted::Expiry),
        (Flaw::ReusesIds, Omitted::Distrust),
    ] {
        assert!(
            (0..10).any(|seed| run(seed, flaw, omitted).wrongly_skipped > 0),
            "{omitted:?}"
        );
    }
}

#[test]
fn a_retired_receipt_skips_nothing_but_still_shows_an_older_file() {
    let receipt = Receipts::default().receipt(7, vec![(500, 0)]);
    let mut receipts = Receipts::resume(receipt, Some("7"));
    assert!(receipts.has_expired(None));
    let retired = receipts.retire().unwrap();

    let mut receipts = Receipts::resume(retired.clone(), Some("7"));
    assert!(!receipts.is_unsure() && !receipts.has_expired(None));
    assert_eq!(receipts.judge(500, 0, true), Judgement::New);

    let mut receipts = Receipts::resume(retired, Some("6"));
    assert!(receipts.is_unsure());
    assert_eq!(receipts.judge(480, 0, false), Judgement::Doubtful);
    assert_eq!(receipts.retire(), None);
}

#[test]
fn a_broker_that_went_back_gets_its_repeats_marked_and_an_old_receipt_expires() {
    let receipt = Receipts::default().receipt(7, vec![(500, 0)]);
    let mut receipts = Receipts::resume(receipt, Some("5 6"));
    assert!(receipts.is_unsure());
    assert_eq!(
        [480, 500, 501].map(|id| receipts.judge(id, 0, false)),
        [Judgement::Doubtful, Judgement::Doubtful, Judgement::New]
    );
    assert_eq!(
        [480, 600, 20_000].map(|id| receipts.has_expired(Some(id))),
        [false, false, true]
    );
}

#[test]
fn a_match_without_the_dup_flag_is_handled_and_ends_the_trust_in_its_receipt() {
    let receipt = Receipts::default().receipt(7, vec![(1, 0), (2, 0)]);
    let mut receipts = Receipts::resume(receipt.clone(), Some("7"));
    assert_eq!(
        [1, 2, 3].map(|id| receipts.judge(id, 0, false)),
        [Judgement::Ambiguous, Judgement::Doubtful, Judgement::New]
    );
    // The commit fails, and the messages come again with the flag.
    let mut receipts = Receipts::resume(receipt, Some(&receipts.retained(8)));
    assert_eq!(receipts.judge(1, 0, true), Judgement::Doubtful);
}
