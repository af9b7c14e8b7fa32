//! Notices that the broker has withheld the original of a copy, so that the copy has to be handled in its place.
//!
//! After a restart, Mosquitto queues only the first of a message's copies until the client is back. It still uses up a
//! packet id for each of the others. So a copy that precedes its original waits for the next packet, and is handled if
//! that follows a gap.

use bytes::Bytes;
use mqtt::Incoming;

/// The state of one connection.
#[derive(Default)]
pub(super) struct Withheld {
    /// The copies of the last message that had subscription identifiers.
    group: Option<Group>,
    waiting: Option<Incoming>,
    has_asked: bool,
}

struct Group {
    topic: String,
    payload: Bytes,
    subscription_ids: Vec<usize>,
    last_packet: u16,
    has_original: bool,
}

/// What a packet shows about those before it.
pub(super) struct Earlier {
    /// The copy that has waited, and whether it has to be handled.
    pub(super) copy: Option<(Incoming, bool)>,
    /// For how many subscriptions the last message has come.
    pub(super) deliveries: usize,
}

impl Withheld {
    /// Takes each message with QoS 1, before it is handled or skipped.
    pub(super) fn on_packet(&mut self, message: &Incoming, id: u16, is_copy: bool) -> Earlier {
        let (group, ids) = (self.group.take(), &message.subscription_ids);
        let is_next = (group.as_ref()).is_none_or(|it| it.last_packet % u16::MAX + 1 == id);
        let earlier = Earlier {
            copy: self.waiting.take().map(|copy| (copy, !is_next)),
            deliveries: group.as_ref().map_or(1, |it| it.subscription_ids.len()),
        };
        if !ids.is_empty() {
            let same = group.filter(|it| {
                let is_equal = it.topic == message.topic && it.payload == message.payload;
                is_next && is_equal && ids.iter().all(|id| !it.subscription_ids.contains(id))
            });
            let group = self.group.insert(same.unwrap_or_else(|| Group {
                topic: message.topic.clone(),
                payload: message.payload.clone(),
                subscription_ids: Vec::new(),
                last_packet: id,
                has_original: false,
            }));
            group.subscription_ids.extend(ids);
            (group.last_packet, group.has_original) = (id, group.has_original || !is_copy);
        }
        earlier
    }

    /// Keeps the last packet's copy if its original has not come. Returns whether it does.
    pub(super) fn hold(&mut self, copy: &Incoming) -> bool {
        let lacks_original = self.group.as_ref().is_some_and(|it| !it.has_original);
        if lacks_original {
            (self.waiting, self.has_asked) = (Some(copy.clone()), false);
        }
        lacks_original
    }

    /// Whether a copy is waiting for a further packet. It returns true once for each.
    pub(super) fn needs_packet(&mut self) -> bool {
        self.waiting.is_some() && !std::mem::replace(&mut self.has_asked, true)
    }
}
