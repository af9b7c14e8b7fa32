//! Recognises the further copies of a message that matches several of a consumer's filters.
//!
//! Each filter that overlaps another gets a subscription identifier, which stands for it and for the overlapping filters
//! that were subscribed before it. A copy is skipped if one of those matches too, since that one has a copy of its own.
//! The rule needs no memory of earlier messages, so it holds across leaders. `withheld.rs` has the one exception.
//!
//! When a rollout replaces a filter by one that overlaps it, a single SUBSCRIBE adds the new filter and lowers the old one
//! to QoS 0. From that instant the old filter's copies can be told by their QoS, until it is removed. Messages that
//! are published with QoS 0 in that round trip are filled in from the buffer.
//!
//! A broker without identifiers sends its copies one after the other, so these can only be suspected.

use std::collections::HashMap;

use bytes::Bytes;
use mqtt::{Incoming, Qos};

use crate::messaging::filter;
use crate::messaging::message::checksum;

/// The identifier of the SUBSCRIBE that replaces filters, and that of a new filter afterwards if it overlaps no other.
/// The hashed ones are above them.
const REPLACING: usize = 1;
const REPLACEMENT: usize = 2;
const MAX_ID: usize = (1 << 28) - 1;

/// The filters of one SUBSCRIBE, and its subscription identifier.
pub(super) type Packet = (Vec<(String, Qos)>, usize);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Original,
    Copy,
    /// It may be a copy of the message before it, or an equal message.
    Doubtful,
}

/// The state of one connection.
#[derive(Default)]
pub(super) struct Copies {
    /// For each known identifier, the filters that take precedence.
    earlier: HashMap<usize, Vec<String>>,
    /// The filters that may have delivered without an identifier.
    unidentified: Vec<String>,
    /// The last message's packet id, topic and payload, and whether it may have a copy.
    last: Option<(u16, String, Bytes, bool)>,
}

impl Copies {
    /// Returns the packets to send first, and the filters that remain for an ordinary SUBSCRIBE. The session has the
    /// `former` filters so far, and both lists are ordered [`by_age`].
    pub(super) fn plan(
        &mut self,
        filters: &[String],
        former: &[String],
    ) -> (Vec<Packet>, Vec<String>) {
        let overlaps =
            |one: &str, others: &[String]| others.iter().any(|it| filter::overlap(one, it));
        let is_replaced = |it: &&String| !filters.contains(it) && overlaps(it, filters);
        let replaced = Vec::from_iter(former.iter().filter(is_replaced).cloned());
        let mut packets = Vec::new();
        if !replaced.is_empty() {
            let new = filters.iter().filter(|it| overlaps(it, &replaced));
            let new = new.map(|it| (it.clone(), Qos::AtLeastOnce));
            let old = replaced.iter().map(|it| (it.clone(), Qos::AtMostOnce));
            packets.push((new.chain(old).collect(), REPLACING));
        }
        let mut plain = filters.to_vec();
        for (filter, id, _) in identify(filters) {
            plain.retain(|it| it != filter);
            packets.push((vec![(filter.clone(), Qos::AtLeastOnce)], id));
        }
        let replacements = plain.extract_if(.., |it| overlaps(it, &replaced));
        let replacements = Vec::from_iter(replacements.map(|it| (it, Qos::AtLeastOnce)));
        packets.extend((!replacements.is_empty()).then_some((replacements, REPLACEMENT)));
        self.learn(filters);
        self.learn(former);
        (packets, plain)
    }

    /// Learns the identifiers of a list of filters. A backlog can have those of an earlier one.
    pub(super) fn learn(&mut self, filters: &[String]) {
        let identified = identify(filters).map(|(_, id, earlier)| (id, earlier));
        self.earlier.extend(identified);
    }

    /// These filters may deliver, or have delivered, without an identifier.
    pub(super) fn expect_unidentified(&mut self, filters: &[String]) {
        self.unidentified.extend_from_slice(filters);
        self.unidentified.sort_unstable();
        self.unidentified.dedup();
    }

    /// Judges the messages in their order.
    pub(super) fn judge(&mut self, message: &Incoming, filters: &[String]) -> Kind {
        let (ids, last) = (&message.subscription_ids[..], self.last.take());
        let covers = |filter: &String| filter::covers(filter, &message.topic);
        let gives_way = |id| self.earlier.get(id).is_some_and(|it| it.iter().any(covers));
        // A broker may also send one message with the identifiers of all its subscriptions.
        if !ids.is_empty() && ids.iter().all(gives_way) {
            return Kind::Copy;
        }
        let Some(id) = message.packet_id else {
            return if !ids.is_empty() && ids.iter().all(|it| *it == REPLACING) {
                Kind::Copy
            } else {
                Kind::Original
            };
        };
        let has_several =
            |all: &[String]| all.len() > 1 && all.iter().filter(|it| covers(it)).count() > 1;
        let may_have_copy = match ids {
            [] => has_several(&self.unidentified),
            [REPLACING] => has_several(filters),
            [REPLACEMENT] => false,
            [id] => !self.earlier.contains_key(id),
            _ => false,
        };
        let (topic, payload) = (&message.topic, &message.payload);
        let is_doubtful =
            last.is_some_and(|(last_id, last_topic, last_payload, may_be_original)| {
                (may_have_copy || may_be_original)
                    && (last_id % u16::MAX + 1, &last_topic, &last_payload) == (id, topic, payload)
            });
        if may_have_copy || filters.len() > 1 {
            self.last = Some((id, topic.clone(), payload.clone(), may_have_copy));
        }
        if is_doubtful {
            Kind::Doubtful
        } else {
            Kind::Original
        }
    }
}

pub(super) fn has_overlap(filters: &[String]) -> bool {
    identify(filters).next().is_some()
}

/// Orders filters that overlap by their age in the session, so that a new one never takes precedence over an old one.
pub(super) fn by_age(filters: &[String], former: &[String]) -> Vec<String> {
    let mut ordered = filters.to_vec();
    if has_overlap(filters) {
        ordered.sort_by_key(|it| {
            former
                .iter()
                .position(|old| old == it)
                .unwrap_or(usize::MAX)
        });
    }
    ordered
}

/// Whether each message that both filters match arrives for both. A shared subscription's copy may go to another client instead.
fn may_double(one: &str, other: &str) -> bool {
    one != other
        && filter::overlap(one, other)
        && !filter::is_shared(one)
        && !filter::is_shared(other)
}

/// Returns each filter that overlaps another, with its identifier and the overlapping filters before it.
///
/// Identifiers stay in the broker's queue across an upgrade, so their formula must not change.
fn identify(filters: &[String]) -> impl Iterator<Item = (&String, usize, Vec<String>)> {
    filters.iter().enumerate().filter_map(|(index, filter)| {
        let overlaps = |it: &&String| may_double(filter, it);
        filters.iter().find(overlaps)?;
        let earlier = Vec::from_iter(filters[..index].iter().filter(overlaps).cloned());
        let hash = checksum(filter, earlier.join("\0").as_bytes()) as usize;
        Some((
            filter,
            REPLACEMENT + 1 + hash % (MAX_ID - REPLACEMENT),
            earlier,
        ))
    })
}
