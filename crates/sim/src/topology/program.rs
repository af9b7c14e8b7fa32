//! A candidate whose program always works: it keeps a lease alive, and stands in the service's queue under it.

use std::time::Duration;

use raft::Time;
use replica::{
    Action, Answer, Input, LeaseId, Name, Operation, Queue, Store, Token, Transaction, Write,
};
use service::{ServiceKey, ServiceKeys};

const SERVICE: &str = "door";
const TTL: Duration = Duration::from_secs(3);
const RENEW_EVERY: Duration = Duration::from_millis(500);

pub(super) struct Program {
    machine: Name,
    /// The lease, and until when it is certain.
    lease: Option<(LeaseId, Time)>,
    is_queued: bool,
    /// When the last request was made, and whether it is still open.
    asked: (Time, bool),
    requests: u64,
}

impl Program {
    pub(super) fn new(machine: Name) -> Program {
        Program {
            machine,
            lease: None,
            is_queued: false,
            asked: (Time(0), false),
            requests: 0,
        }
    }

    /// Whether this machine holds the claim, by its node's copy of the state.
    pub(super) fn works(&self, store: &Store, now: Time) -> bool {
        let holder = ServiceKeys::of(store).view(SERVICE).status(SERVICE).machine;
        let is_certain = self.is_queued && self.lease.is_some_and(|(_, until)| now < until);
        is_certain && holder.as_deref() == Some(self.machine.as_str())
    }

    pub(super) fn request(&mut self, now: Time) -> Option<Input> {
        let (asked_at, is_open) = self.asked;
        if is_open || now < asked_at + RENEW_EVERY {
            return None;
        }
        if self.lease.take_if(|(_, until)| now >= *until).is_some() {
            self.is_queued = false;
        }
        let operation = match self.lease {
            None => Operation::Write(Write::Grant {
                ttl_ms: TTL.as_millis() as u64,
            }),
            Some((lease, _)) if self.is_queued => Operation::KeepAlive(lease),
            Some((lease, _)) => Operation::Write(Write::Transaction(self.entry(lease))),
        };
        (self.asked, self.requests) = ((now, true), self.requests + 1);
        Some(Input::request(
            Token(self.requests),
            operation,
            2 * RENEW_EVERY,
        ))
    }

    fn entry(&self, lease: LeaseId) -> Transaction {
        let machine = self.machine.as_str();
        let record = format!(r#"{{"machine":"{machine}","health":"running"}}"#);
        let place = format!("{}{SERVICE}/{lease}", Queue::Election.root());
        Transaction::of(vec![
            Action::put(ServiceKey::Machine(machine).of(SERVICE), "100"),
            Action::put_with(
                ServiceKey::Candidate(lease).of(SERVICE),
                record,
                Some(lease),
            ),
            Action::put_with(place, machine.to_owned(), Some(lease)),
        ])
    }

    pub(super) fn on_answer(&mut self, answer: Option<Answer>) {
        self.asked.1 = false;
        match answer {
            Some(Answer::Granted(granted)) => {
                self.lease = Some((granted.lease, self.asked.0 + TTL))
            }
            Some(Answer::Transacted(_)) => self.is_queued = true,
            _ => {}
        }
    }
}
