//! Which characters of a key the broker does not carry in topics, as far as the mirror can see.
//!
//! RabbitMQ delivers `a.b` as `a/b` and `a*b` as `a+b`; NATS ends the session of a client that publishes
//! under a topic with a space, and before 2.10 with a dot. There the character has to be percent-encoded
//! (`mqtt::Publisher::encode_in_topics`). A character that has come back once is left as it is.

use std::time::Duration;

use litemap::LiteMap;
use raft::Time;

use super::Sum;

/// The characters in question, and what they come back as.
const CHARACTERS: [(char, &str); 3] = [('.', "/"), ('*', "+"), (' ', " ")];

/// A broker that does not take a topic ends the session at once.
const AT_ONCE: Duration = Duration::from_millis(500);

/// How many sessions have to end like that: brokers also restart.
const CUTS: u32 = 3;

/// How many topics are waited for at a time.
const MAX_AWAITED: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Carried {
    /// These came back, or are encoded.
    settled: LiteMap<char, ()>,
    /// What was published with others in this session, by the topic as a broker would change it.
    awaited: LiteMap<String, Awaited>,
    cuts: u32,
}

#[derive(Debug)]
struct Awaited {
    sum: Sum,
    published_at: Time,
    characters: Vec<char>,
}

impl Carried {
    pub(super) fn on_published(&mut self, topic: &str, sum: Option<Sum>, now: Time) {
        let open = |c: &char| !self.settled.contains_key(c) && topic.contains(*c);
        let characters = CHARACTERS.map(|(c, _)| c).into_iter().filter(open);
        let characters: Vec<char> = characters.collect();
        if let (false, Some(sum)) = (characters.is_empty(), sum)
            && self.awaited.len() < MAX_AWAITED
        {
            let change = |topic: String, (c, changed)| topic.replace::<char>(c, changed);
            let changed = CHARACTERS.into_iter().fold(topic.to_owned(), change);
            let awaited = Awaited {
                sum,
                published_at: now,
                characters,
            };
            self.awaited.insert(changed, awaited);
        }
    }

    /// A message came. The characters that the broker turns out to change.
    pub(super) fn on_delivered(&mut self, topic: &str, sum: Option<Sum>) -> Vec<char> {
        if self.awaited.is_empty() {
            return Vec::new();
        }
        let came = CHARACTERS.iter().map(|(c, _)| *c);
        self.settle(came.filter(|c| topic.contains(*c)).collect());
        match self.awaited.get(topic) {
            Some(awaited) if Some(awaited.sum) == sum => {
                let characters = awaited.characters.clone();
                self.settle(characters)
            }
            _ => Vec::new(),
        }
    }

    /// The session ended. The characters that seem to be why.
    pub(super) fn on_disconnected(&mut self, now: Time) -> Vec<char> {
        let mut suspects = std::mem::take(&mut self.awaited);
        if suspects.is_empty() {
            return Vec::new();
        }
        suspects.retain(|_, awaited| now.since(awaited.published_at) <= AT_ONCE);
        self.cuts = match suspects.is_empty() {
            true => 0,
            false => self.cuts + 1,
        };
        if self.cuts < CUTS {
            return Vec::new();
        }
        self.cuts = 0;
        let characters = suspects
            .into_iter()
            .flat_map(|(_, awaited)| awaited.characters);
        let mut characters = Vec::from_iter(characters);
        characters.sort_unstable();
        characters.dedup();
        self.settle(characters)
    }

    fn settle(&mut self, characters: Vec<char>) -> Vec<char> {
        for character in &characters {
            self.settled.insert(*character, ());
        }
        for (_, awaited) in &mut self.awaited {
            awaited.characters.retain(|c| !self.settled.contains_key(c));
        }
        self.awaited
            .retain(|_, awaited| !awaited.characters.is_empty());
        characters
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str = "raft/plant-a/kv";

    /// RabbitMQ brings back `a*b` under a topic that ends the session, whatever came back before it.
    #[test]
    fn what_was_published_just_before_each_end_is_suspected() {
        let mut carried = Carried::default();
        let (mut now, sum) = (Time(0), Some((1, 1)));
        let mut found = Vec::new();
        for _ in 0..CUTS {
            assert_eq!(found, []);
            carried.on_published(&format!("{ROOT}/a b"), sum, now);
            carried.on_published(&format!("{ROOT}/c.d"), sum, now);
            now = now + 10 * AT_ONCE;
            carried.on_published(&format!("{ROOT}/a*b"), sum, now);
            found = carried.on_disconnected(now);
        }
        assert_eq!(found, ['*']);
    }
}
