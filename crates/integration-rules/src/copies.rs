//! Recognises a request that arrives through several brokers.
//!
//! The leader has one session for each broker. If two brokers are bridged, or one is listed under two addresses, a
//! request arrives in both sessions and would run twice. MQTT messages have no id, so they are compared by topic and
//! payload. An equal message in the same session is a new request, and one in another session shortly afterwards is a
//! copy.
//!
//! A bridge that uses MQTT 3.1.1 drops the response topic and the correlation data, so a message without them can be a
//! copy of any equal message. If that copy arrives first, it runs, and the original gets its result.

use std::collections::VecDeque;
use std::time::Duration;

use raft::Time;
use replica::{Link, digest};

use crate::api_server::ApiMessage;

/// By how much a copy comes later at most: a bridge takes milliseconds, and a client that asks again because
/// no answer came waits longer.
const WINDOW: Duration = Duration::from_secs(1);

/// How many requests are remembered. Beyond that, which is more than are answered in the window, copies
/// are not told apart.
const MAX_REQUESTS: usize = 1_024;

/// The requests of late, of all sessions.
#[derive(Debug, Default)]
pub struct Copies {
    /// In the order in which they came.
    requests: VecDeque<Request>,
    last_number: u64,
}

#[derive(Debug)]
struct Request {
    first_at: Time,
    number: u64,
    /// The hash of the topic and the payload.
    content_hash: [u8; 32],
    /// The hash of the response topic and the correlation data, once a copy has had them.
    properties: Option<[u8; 32]>,
    /// The sessions in which it has arrived.
    over: [bool; Link::MAX],
}

/// What a message is beside those that came by other sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arrival {
    /// It is to be answered.
    New {
        /// What the request has in common with a copy without response topic and correlation data, where
        /// that comes first.
        shared_name: Option<[u8; 32]>,
    },
    /// It came by another session already.
    Copy,
}

impl Copies {
    /// Takes note of a message.
    pub fn take(&mut self, message: &ApiMessage, over: Link, now: Time) -> Arrival {
        let requests = &mut self.requests;
        while requests
            .pop_front_if(|request| now.since(request.first_at) > WINDOW)
            .is_some()
        {}
        let (content_hash, properties) = (message.content_hash(), message.properties());
        let is_same = |request: &&mut Request| {
            let may_be = request.properties == properties
                || request.properties.is_none()
                || properties.is_none();
            may_be && request.content_hash == content_hash && !request.over[over.place()]
        };
        if let Some(request) = requests.iter_mut().find(is_same) {
            request.over[over.place()] = true;
            if request.properties.is_some() || properties.is_none() {
                return Arrival::Copy;
            }
            request.properties = properties;
            let shared_name = Some(request.name());
            return Arrival::New { shared_name };
        }
        self.last_number += 1;
        let mut request = Request {
            first_at: now,
            number: self.last_number,
            content_hash,
            properties,
            over: [false; Link::MAX],
        };
        request.over[over.place()] = true;
        let shared_name = properties.is_none().then(|| request.name());
        if requests.len() < MAX_REQUESTS {
            requests.push_back(request);
        }
        Arrival::New { shared_name }
    }
}

impl Request {
    /// Returns a name that no other request has, even in another process.
    fn name(&self) -> [u8; 32] {
        let (at, number) = (self.first_at.0.to_be_bytes(), self.number.to_be_bytes());
        digest(&[&self.content_hash, &at, &number])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Link = Link::FIRST;

    fn b() -> Link {
        Link::new(1).expect("a second broker")
    }

    fn request(payload: &str) -> ApiMessage {
        ApiMessage {
            topic: "raft/plant/req/panel".to_owned(),
            payload: payload.to_owned().into(),
            ..ApiMessage::default()
        }
    }

    fn with_correlation(data: &'static str) -> ApiMessage {
        ApiMessage {
            correlation: Some(data.into()),
            ..request("open")
        }
    }

    #[test]
    fn a_copy_by_another_session_is_told_from_a_repetition() {
        let mut copies = Copies::default();
        let open = request("open");
        let mut comes = |over, at| copies.take(&open, over, Time(at)) == Arrival::Copy;
        assert!(!comes(A, 0));
        assert!(comes(b(), 1_000), "by the bridge");
        assert!(!comes(A, 2_000), "said again");
        assert!(!comes(A, 3_000), "and again");
        assert!(comes(b(), 4_000));
        assert!(comes(b(), 5_000));
        assert!(!comes(b(), 6_000), "once more than by the other");
        assert!(comes(A, 7_000));
        let close = copies.take(&request("close"), b(), Time(8_000));
        assert_ne!(close, Arrival::Copy);
    }

    /// As a bridge delivers it that speaks MQTT 3.1.1, before the request itself or after it.
    #[test]
    fn a_copy_without_properties_is_one() {
        let mut copies = Copies::default();
        let (first, second, bare) = (
            with_correlation("1"),
            with_correlation("2"),
            request("open"),
        );
        let mut comes = |message, over| copies.take(message, over, Time(0));
        let new = Arrival::New { shared_name: None };
        assert_eq!(comes(&first, A), new);
        assert_eq!(comes(&second, A), new);
        assert_eq!(comes(&bare, b()), Arrival::Copy);
        assert_eq!(comes(&bare, b()), Arrival::Copy);
        let third = comes(&bare, b());
        assert_ne!(third, Arrival::Copy, "there were two");
        assert_eq!(comes(&first, A), third, "to be answered as its copy was");
        assert_eq!(comes(&second, b()), new, "of another client");
        assert_eq!(comes(&first, A), new, "and another");
        assert_ne!(comes(&bare, b()), third);
    }

    /// A client that asks another broker because the first gave no answer is answered.
    #[test]
    fn what_comes_later_is_asked_anew() {
        let mut copies = Copies::default();
        let open = request("open");
        assert_ne!(copies.take(&open, A, Time(0)), Arrival::Copy);
        let late = Time(0) + WINDOW + Duration::from_millis(1);
        assert_ne!(copies.take(&open, b(), late), Arrival::Copy);
        assert_eq!(copies.take(&open, A, late), Arrival::Copy);
    }

    #[test]
    fn what_is_remembered_has_a_bound() {
        let mut copies = Copies::default();
        for number in 0..2 * MAX_REQUESTS {
            let request = request(&number.to_string());
            assert_ne!(copies.take(&request, A, Time(0)), Arrival::Copy);
        }
        assert_eq!(copies.requests.len(), MAX_REQUESTS);
        let late = Time(0) + 2 * WINDOW;
        assert_ne!(copies.take(&request("last"), A, late), Arrival::Copy);
        assert_eq!(copies.requests.len(), 1);
    }
}
