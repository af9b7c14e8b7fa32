//! What a broker can do that CONNECT must not ask too much of: the MQTT version, a retained will, a
//! will at QoS 1. Found out by trying.
//!
//! ```text
//! MQTT 5 ──hangs up, or is silent──▶ MQTT 3.1.1 ──hangs up──▶ MQTT 5, will not retained
//! ```
//!
//! A broker that says what it does not take is believed at once. One that hangs up or stays silent may
//! just be starting, or be paused. So when less than everything was asked for and then accepted, the
//! full CONNECT is tried once more, and only what fails again is left out: a session that came up a
//! moment too early must not do without MQTT 5 or retained messages for days.

use std::time::Duration;

use crate::codec::Protocol;
use crate::options::{Qos, Version, Will};

/// A broker that has just accepted MQTT 3.1.1 answers MQTT 5 within this time or not at all.
const SECOND_LOOK: Duration = Duration::from_secs(1);

/// What of MQTT one CONNECT asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Features {
    pub(crate) protocol: Protocol,
    /// Whether the will may be retained.
    pub(crate) retain: bool,
    /// The highest QoS of the will.
    pub(crate) qos: Qos,
}

impl Features {
    /// The will as it may then be.
    pub(crate) fn limit(self, will: &Will) -> Will {
        Will {
            retain: will.retain && self.retain,
            qos: will.qos.min(self.qos),
            ..will.clone()
        }
    }
}

/// What a failed CONNECT says about what it asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Objection {
    /// Nothing: the fault lies elsewhere.
    None,
    /// The broker does not speak this version, or answers in the format of another.
    Version,
    /// It keeps no retained messages.
    Retain,
    /// It has no QoS 1.
    Qos,
    /// It closed the connection in place of an answer.
    HungUp,
    /// It did not answer.
    Silent,
}

impl Objection {
    /// That of a CONNACK with this code.
    pub(crate) fn of_refusal(code: u8) -> Self {
        match code {
            1 | 0x84 => Self::Version,
            0x9A => Self::Retain,
            0x9B => Self::Qos,
            // Malformed packet, protocol error: it does not say what it dislikes.
            0x81 | 0x82 => Self::HungUp,
            _ => Self::None,
        }
    }
}

pub(crate) struct Negotiation {
    version: Version,
    next: Features,
    /// The broker itself has refused everything that `next` leaves out.
    told: bool,
    /// The last accepted attempt, if it left something out on a guess. It stays if it is accepted again.
    accepted_once: Option<Features>,
    /// Everything is tried again although less has just been accepted.
    second_look: bool,
    /// MQTT 5 is not tried any more.
    v311_only: bool,
}

impl Negotiation {
    pub(crate) fn new(version: Version) -> Self {
        let mut new = Self {
            version,
            next: Features {
                protocol: Protocol::V5,
                retain: true,
                qos: Qos::AtLeastOnce,
            },
            told: false,
            accepted_once: None,
            second_look: false,
            v311_only: false,
        };
        new.start_again();
        new
    }

    /// What the next CONNECT asks for.
    pub(crate) fn features(&self) -> Features {
        self.next
    }

    /// Whether MQTT 3.1.1 is asked for although the broker has not just refused MQTT 5.
    pub(crate) fn guesses_version(&self) -> bool {
        self.version == Version::Auto && self.next.protocol == Protocol::V311 && !self.told
    }

    /// How long the next attempt may take.
    pub(crate) fn patience(&self, connect_timeout: Duration) -> Duration {
        match self.second_look {
            true => connect_timeout.min(SECOND_LOOK),
            false => connect_timeout,
        }
    }

    /// Takes that the last attempt failed. Whether to try at once what it now asks for; otherwise the
    /// failure is to be told, and the pause to be kept.
    pub(crate) fn failed(&mut self, objection: Objection, retained_will: bool) -> bool {
        let tried = self.next;
        let finds_version = self.version == Version::Auto && tried.protocol == Protocol::V5;
        let without_retain = Features {
            retain: false,
            ..tried
        };
        let v311 = Features {
            protocol: Protocol::V311,
            ..tried
        };
        let (next, told) = match objection {
            Objection::Retain if tried.retain => (without_retain, true),
            Objection::Qos if tried.qos > Qos::AtMostOnce => {
                let qos = Qos::AtMostOnce;
                (Features { qos, ..tried }, true)
            }
            Objection::Version if finds_version => (v311, true),
            Objection::HungUp | Objection::Silent if finds_version && tried.retain => (v311, false),
            Objection::HungUp if tried.retain && retained_will => {
                let protocol = self.first_protocol();
                let next = Features {
                    protocol,
                    ..without_retain
                };
                (next, false)
            }
            _ => {
                // Perhaps it was not the version after all.
                self.v311_only &= objection == Objection::None;
                self.start_again();
                return false;
            }
        };
        let at_once = objection != Objection::Silent || self.second_look;
        // A refusal does not confirm what an earlier attempt has left out on a guess.
        self.told = told && (self.told || self.is_full());
        self.next = next;
        self.second_look = false;
        at_once
    }

    /// Takes that the last attempt was accepted by a broker that keeps retained messages or not, as far
    /// as it says. Whether to stay with it; otherwise everything is to be tried again at once.
    pub(crate) fn accepted(&mut self, retains: bool) -> bool {
        let tried = self.next;
        let is_explained = self.is_full() || self.told || !tried.retain && !retains;
        let stays = is_explained || self.accepted_once == Some(tried);
        self.accepted_once = (!is_explained).then_some(tried);
        if stays && tried.protocol == Protocol::V311 {
            self.v311_only = true;
        }
        self.start_again();
        self.second_look = !stays;
        stays
    }

    fn is_full(&self) -> bool {
        self.next.retain && self.next.protocol == self.first_protocol()
    }

    fn first_protocol(&self) -> Protocol {
        match self.version {
            Version::V311 => Protocol::V311,
            Version::Auto if self.v311_only => Protocol::V311,
            Version::Auto | Version::V5 => Protocol::V5,
        }
    }

    fn start_again(&mut self) {
        self.next = Features {
            protocol: self.first_protocol(),
            retain: true,
            qos: Qos::AtLeastOnce,
        };
        self.told = false;
        self.second_look = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A broker in a few words: its answer to each asked.
    type Broker = fn(Features) -> Result<bool, Objection>;

    /// What a broker does, and what it is asked for at first and in later sessions.
    type Case = (&'static str, Version, Broker, Asked, Asked);
    type Asked = &'static [&'static str];

    /// Connects until a session stays or a failure is to be told; what was asked for, and how it ended.
    fn connect(negotiation: &mut Negotiation, broker: Broker) -> (Vec<String>, bool) {
        let mut asked = Vec::new();
        for _ in 0..10 {
            let features = negotiation.features();
            let will = match features.retain {
                true => "",
                false => " not retained",
            };
            asked.push(format!("{}{will}", features.protocol.name()));
            match broker(features) {
                Ok(retains) if negotiation.accepted(retains) => return (asked, true),
                Err(objection) if !negotiation.failed(objection, true) => return (asked, false),
                _ => {}
            }
        }
        panic!("it goes on for ever: {asked:?}");
    }

    #[test]
    fn what_a_broker_cannot_do_is_found_out_and_left_out() {
        let table: [Case; 7] = [
            (
                "does everything",
                Version::Auto,
                |_| Ok(true),
                &["5"],
                &["5"],
            ),
            (
                "says that it speaks 3.1.1 only",
                Version::Auto,
                |asked| match asked.protocol {
                    Protocol::V5 => Err(Objection::Version),
                    Protocol::V311 => Ok(true),
                },
                &["5", "3.1.1"],
                &["3.1.1"],
            ),
            (
                "hangs up on version 5",
                Version::Auto,
                |asked| match asked.protocol {
                    Protocol::V5 => Err(Objection::HungUp),
                    Protocol::V311 => Ok(true),
                },
                &["5", "3.1.1", "5", "3.1.1"],
                &["3.1.1"],
            ),
            (
                "refuses a retained will",
                Version::Auto,
                |asked| match asked.retain {
                    true => Err(Objection::Retain),
                    false => Ok(false),
                },
                &["5", "5 not retained"],
                &["5", "5 not retained"],
            ),
            (
                "hangs up on a retained will, and says why later",
                Version::Auto,
                |asked| match asked.retain {
                    true => Err(Objection::HungUp),
                    false => Ok(false),
                },
                &["5", "3.1.1", "5 not retained"],
                &["5", "3.1.1", "5 not retained"],
            ),
            (
                "hangs up on a retained will and never says why",
                Version::V311,
                |asked| match asked.retain {
                    true => Err(Objection::HungUp),
                    false => Ok(true),
                },
                &["3.1.1", "3.1.1 not retained", "3.1.1", "3.1.1 not retained"],
                &["3.1.1", "3.1.1 not retained"],
            ),
            (
                "has no QoS 1",
                Version::V5,
                |asked| match asked.qos {
                    Qos::AtLeastOnce => Err(Objection::Qos),
                    Qos::AtMostOnce => Ok(true),
                },
                &["5", "5"],
                &["5", "5"],
            ),
        ];
        for (broker, version, answers, first, later) in table {
            let mut negotiation = Negotiation::new(version);
            for asked in [first, later, later] {
                let (did, stays) = connect(&mut negotiation, answers);
                assert!(stays && did == asked, "a broker that {broker}: {did:?}");
            }
        }
    }

    /// A proxy hangs up while its broker restarts, and the broker can be back for any of the attempts.
    #[test]
    fn hang_ups_during_restarts_leave_nothing_out() {
        fn settle(negotiation: &mut Negotiation, broker: Broker, hang_ups: usize) -> Features {
            for _ in 0..hang_ups {
                negotiation.failed(Objection::HungUp, true);
            }
            for _ in 0..20 {
                let asked = negotiation.features();
                match broker(asked) {
                    Ok(retains) if negotiation.accepted(retains) => return asked,
                    Ok(_) => {}
                    Err(objection) => _ = negotiation.failed(objection, true),
                }
            }
            panic!("no session stays");
        }
        let brokers: [(&str, Broker); 3] = [
            ("does everything", |_| Ok(true)),
            ("speaks 3.1.1 only", |asked| match asked.protocol {
                Protocol::V5 => Err(Objection::Version),
                Protocol::V311 => Ok(true),
            }),
            ("has no QoS 1", |asked| match (asked.protocol, asked.qos) {
                (Protocol::V5, Qos::AtLeastOnce) => Err(Objection::Qos),
                _ => Ok(true),
            }),
        ];
        for (name, broker) in brokers {
            let expected = settle(&mut Negotiation::new(Version::Auto), broker, 0);
            for restarts in (0..216).map(|it| [it % 6, it / 6 % 6, it / 36]) {
                let mut negotiation = Negotiation::new(Version::Auto);
                for hang_ups in restarts {
                    let settled = settle(&mut negotiation, broker, hang_ups);
                    assert_eq!(settled, expected, "a broker that {name}, {restarts:?}");
                }
            }
        }
    }

    #[test]
    fn a_broker_that_swallows_version_5_is_asked_again_by_311() {
        let swallows: Broker = |asked| match asked.protocol {
            Protocol::V5 => Err(Objection::Silent),
            Protocol::V311 => Ok(true),
        };
        let mut negotiation = Negotiation::new(Version::Auto);
        let limit = Duration::from_secs(5);
        assert_eq!(
            connect(&mut negotiation, swallows),
            (vec!["5".to_owned()], false)
        );
        assert_eq!(negotiation.patience(limit), limit);
        let rest = ["3.1.1", "5", "3.1.1"].map(str::to_owned).to_vec();
        assert_eq!(connect(&mut negotiation, swallows), (rest, true));
        let known = vec!["3.1.1".to_owned()];
        assert_eq!(connect(&mut negotiation, swallows), (known, true));
        // Chosen, a version is the only one.
        let mut negotiation = Negotiation::new(Version::V5);
        for _ in 0..3 {
            assert_eq!(
                connect(&mut negotiation, swallows),
                (vec!["5".to_owned()], false)
            );
        }
    }

    #[test]
    fn a_broker_that_was_only_starting_gets_everything() {
        let mut negotiation = Negotiation::new(Version::Auto);
        assert!(negotiation.failed(Objection::HungUp, true));
        assert_eq!(negotiation.features().protocol, Protocol::V311);
        assert!(!negotiation.accepted(true), "it was up a moment later");
        assert_eq!(
            connect(&mut negotiation, |_| Ok(true)),
            (vec!["5".to_owned()], true)
        );
        // One that is away is asked for no more than before.
        let away: Broker = |_| Err(Objection::None);
        assert_eq!(
            connect(&mut negotiation, away),
            (vec!["5".to_owned()], false)
        );
    }
}
