//! The events of a year at a small site.

use std::time::Duration;

use rustix::process::Signal;
use testkit::{PATIENCE, Process, wait_for};

use super::pair::{ACTIVE, BOTH, Pair, STANDBY, TAKE_OVER_AFTER};

/// A part that is gone for good is missed for longer than any time limit of the pair.
const FOR_GOOD: Duration = TAKE_OVER_AFTER.saturating_add(Duration::from_secs(10));

const POWER_CUT: Duration = Duration::from_secs(5);
const LONG_WHILE: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// In so many milliseconds.
    BrokerRestarts(u64),
    BrokerDies,
    SwitchReboots,
    StandbyLosesPower,
    StandbyReboots,
    StandbyFreezes,
    StandbyFades,
    ActiveLosesPower,
    BothReturn,
    OnlyReturns(usize),
    CardDies,
    StandbyDiesWithBroker,
    FencedDrop,
    /// The standby has been off for a while.
    Alone(Lone),
}

/// A fault that occurs while only one machine of the pair is running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lone {
    BrokerRestarts,
    BrokerReboots,
    NodeRestarts,
    LookupsFail,
}

use Event::*;

pub(super) const EVENTS: [(Event, &str); 20] = [
    (BrokerRestarts(500), "the broker restarts in 0.5 s"),
    (BrokerRestarts(3_000), "the broker restarts in 3 s"),
    (BrokerRestarts(30_000), "the broker restarts in 30 s"),
    (BrokerDies, "the broker's machine dies"),
    (SwitchReboots, "the switch reboots, 30 s"),
    (StandbyLosesPower, "the standby loses power"),
    (StandbyReboots, "the standby reboots"),
    (StandbyFreezes, "the standby freezes"),
    (StandbyFades, "the standby leads, and its link fades"),
    (ActiveLosesPower, "the active machine loses power"),
    (BothReturn, "a power cut of 5 s, both return"),
    (
        OnlyReturns(ACTIVE),
        "a power cut, the active machine returns",
    ),
    (OnlyReturns(STANDBY), "a power cut, the standby returns"),
    (CardDies, "a power cut kills a card, which is replaced"),
    (
        StandbyDiesWithBroker,
        "the standby dies while the broker restarts",
    ),
    (FencedDrop, "--fence: the network drops for 4 s"),
    (
        Alone(Lone::BrokerRestarts),
        "alone: the broker restarts in 10 s",
    ),
    (
        Alone(Lone::BrokerReboots),
        "alone: the broker's machine reboots, 40 s",
    ),
    (Alone(Lone::NodeRestarts), "alone: the supervisor restarts"),
    (
        Alone(Lone::LookupsFail),
        "alone: name lookups fail, and the broker restarts",
    ),
];

impl Event {
    /// Whether the event is of the broker or of the standby alone, so that a single machine would not notice it.
    pub(super) fn spares_the_active_machine(self) -> bool {
        matches!(
            self,
            BrokerRestarts(_)
                | BrokerDies
                | StandbyLosesPower
                | StandbyReboots
                | StandbyFreezes
                | StandbyFades
        )
    }

    /// Whether it outlasts the time after which a machine takes over.
    pub(super) fn is_long(self) -> bool {
        matches!(
            self,
            BrokerDies | StandbyLosesPower | OnlyReturns(_) | StandbyDiesWithBroker | Alone(_)
        )
    }

    /// Brings the pair into the state in which the event begins.
    pub(super) fn prepare(self, pair: &mut Pair) {
        if let Alone(_) = self {
            pair.power_off(STANDBY);
            assert!(pair.await_work(), "{}", pair.logs());
        }
    }

    /// Plays the event. What is gone for good stays away.
    pub(super) fn happen(self, pair: &mut Pair) {
        match self {
            BrokerRestarts(millis) => {
                shut_down(pair.site.broker.as_mut());
                pair.pass(Duration::from_millis(millis));
                pair.site.start_broker();
            }
            BrokerDies => {
                switch_off_broker(pair);
                pair.pass(FOR_GOOD);
            }
            Alone(Lone::BrokerRestarts) => BrokerRestarts(10_000).happen(pair),
            Alone(Lone::BrokerReboots) => {
                switch_off_broker(pair);
                pair.pass(Duration::from_secs(40));
                BrokerDies.repair(pair);
                // A permit that is not prolonged ends only now.
                pair.pass(Duration::from_secs(6));
            }
            Alone(Lone::NodeRestarts) => {
                shut_down(pair.site.supervisors.get_mut(&ACTIVE));
                pair.forget_supervisor(ACTIVE);
                pair.boot(ACTIVE);
            }
            Alone(Lone::LookupsFail) => {
                pair.site.write("hosts", "");
                BrokerRestarts(3_000).happen(pair);
                pair.pass(FOR_GOOD);
                pair.name_broker();
            }
            SwitchReboots => {
                BOTH.iter()
                    .for_each(|machine| pair.site.lan.unplug(*machine));
                pair.pass(LONG_WHILE);
                BOTH.iter().for_each(|machine| pair.site.lan.mend(*machine));
            }
            StandbyLosesPower => {
                pair.power_off(STANDBY);
                pair.pass(FOR_GOOD);
            }
            StandbyReboots => {
                shut_down(pair.site.supervisors.get_mut(&STANDBY));
                pair.power_off(STANDBY);
                pair.pass(LONG_WHILE / 3);
                pair.boot(STANDBY);
            }
            StandbyFreezes => {
                pair.site.lan.signal_all(STANDBY, "STOP");
                pair.pass(LONG_WHILE);
                pair.site.lan.signal_all(STANDBY, "CONT");
            }
            StandbyFades => fade(pair, STANDBY),
            ActiveLosesPower => pair.power_off(ACTIVE),
            BothReturn => cut_power(pair, &BOTH),
            OnlyReturns(machine) => cut_power(pair, &[machine]),
            CardDies => {
                cut_power(pair, &[STANDBY]);
                pair.replace_card(ACTIVE);
                pair.boot(ACTIVE);
            }
            StandbyDiesWithBroker => {
                shut_down(pair.site.broker.as_mut());
                pair.pass(Duration::from_secs(1));
                pair.power_off(STANDBY);
                pair.pass(Duration::from_secs(2));
                pair.site.start_broker();
            }
            FencedDrop => {
                pair.site.lan.cut(ACTIVE);
                pair.pass(Duration::from_secs(4));
                pair.site.lan.mend(ACTIVE);
                // A claim of this pair outlasts the drop.
                pair.pass(LONG_WHILE / 2);
            }
        }
    }

    /// Brings back what was gone for good.
    pub(super) fn repair(self, pair: &mut Pair) {
        match self {
            BrokerDies => {
                for machine in BOTH {
                    pair.site.lan.unblock(0, machine);
                    pair.site.lan.unblock(machine, 0);
                }
                pair.site.start_broker();
            }
            StandbyFades => pair.site.lan.mend(STANDBY),
            StandbyLosesPower | StandbyDiesWithBroker | OnlyReturns(ACTIVE) | Alone(_) => {
                pair.boot(STANDBY)
            }
            ActiveLosesPower | OnlyReturns(_) => pair.boot(ACTIVE),
            _ => {}
        }
    }
}

fn shut_down(process: Option<&mut Process>) {
    let process = process.expect("it runs");
    process.signal(Signal::TERM);
    assert!(
        wait_for(PATIENCE, || process.has_ended()),
        "{}",
        process.log()
    );
}

fn switch_off_broker(pair: &mut Pair) {
    for machine in BOTH {
        pair.site.lan.block(0, machine);
        pair.site.lan.block(machine, 0);
    }
    pair.site.broker = None;
}

fn cut_power(pair: &mut Pair, returning: &[usize]) {
    pair.cut_all_power();
    pair.pass(POWER_CUT);
    pair.site.start_broker();
    returning.iter().for_each(|machine| pair.boot(*machine));
}

/// The link stalls for longer and longer, and then fails.
fn fade(pair: &mut Pair, machine: usize) {
    for stall in (1..=10).map(|step| step * Duration::from_millis(200)) {
        pair.note(&format!("a stall of {stall:?}"));
        pair.site.lan.cut(machine);
        pair.pass(stall);
        pair.site.lan.mend(machine);
        pair.pass(Duration::from_millis(1_500));
    }
    pair.note("the link fails");
    pair.site.lan.cut(machine);
}
