//! Topics for which a broker ends the session.
//!
//! Some brokers close the connection of a client that publishes on a forbidden topic. A leader would lose its
//! session each time. The cluster does not need what it publishes for other MQTT clients, so it stops
//! publishing on such a topic. Where one topic after the other of a branch is forbidden, such as the answers to a
//! client that has a new response topic for each request, it pauses that branch.
//!
//! The answers to earlier messages may be lost with the connection. So where several had none, each of their topics is
//! next published only when all before it are answered.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mqtt::{Answer, Delivery, DisconnectReason, Properties, PublishError, Publisher};
use tokio::time::Instant;

/// How many sessions in a row have to end at a topic where the broker gives no reason.
const ENDS: u32 = 2;

/// Characters that some brokers do not carry in a topic. After three ends the mirror has them encoded, and the topic
/// works.
const UNCARRIED: [char; 3] = ['.', '*', ' '];
const ENDS_UNCARRIED: u32 = 4;

/// How many sessions may end at the topics of one branch, and the pause of publishing there after each.
const ENDS_OF_BRANCH: u32 = 5;
const BRANCH_PAUSE: Duration = Duration::from_mins(10);

/// How many unanswered messages can have reached the broker.
const MAX_DOUBTED: usize = 256;

/// How many topics of each kind are remembered.
const MAX_TOPICS: usize = 1_024;

/// The topics that one broker has shown to forbid.
#[derive(Default)]
#[expect(missing_debug_implementations, reason = "only our own crates use it")]
pub struct ForbiddenTopics {
    forbidden: BTreeSet<Arc<str>>,
    /// Messages that the broker has not answered yet, in order.
    sent: VecDeque<Sent>,
    /// Topics of which it took a message in this session.
    allowed: BTreeSet<Arc<str>>,
    /// Topics and branches that had no answer when a session ended, and were not published since.
    doubted: BTreeSet<String>,
    suspect: Option<Suspect>,
    /// Branches at which sessions have ended since the broker last took a message there.
    branches: BTreeMap<String, Branch>,
    /// The last retained message that it refused in this session as too large.
    too_large: Option<Sent>,
}

struct Sent {
    topic: Arc<str>,
    size: usize,
    retain: bool,
    is_doubted: bool,
    delivery: Delivery,
}

/// The message at which a session ended.
struct Suspect {
    topic: Arc<str>,
    size: usize,
    /// How many sessions ended at this topic since it last had an answer.
    ends: u32,
}

struct Branch {
    ends: u32,
    last_end: Instant,
}

impl Branch {
    fn is_paused(&self) -> bool {
        self.ends >= ENDS_OF_BRANCH && self.last_end.elapsed() < BRANCH_PAUSE
    }
}

/// A topic without its last level.
fn branch_of(topic: &str) -> &str {
    topic.rsplit_once('/').map_or(topic, |(branch, _)| branch)
}

impl ForbiddenTopics {
    /// Publishes at QoS 1.
    ///
    /// # Errors
    /// As [`Publisher::publish_acknowledged`]; [`PublishError::Refused`] where the broker forbids the topic or has
    /// refused a retained message of this size in this session, and
    /// [`PublishError::Full`] while its branch is paused: it may be allowed, and is worth another try.
    pub fn publish(
        &mut self,
        publisher: &Publisher,
        topic: &Arc<str>,
        payload: Bytes,
        retain: bool,
        properties: Properties,
    ) -> Result<(), PublishError> {
        while let Some(first) = self.sent.front_mut()
            && let Some(answer) = first.delivery.answer()
        {
            // The session has just ended, and `on_disconnected` needs its unanswered messages.
            if matches!(answer, Err(PublishError::Unanswered)) && publisher.epoch().is_none() {
                break;
            }
            let first = self.sent.pop_front();
            match (first, answer) {
                (Some(first), Ok(())) => self.allow(first.topic),
                (Some(first), _)
                    if first.retain
                        && first.delivery.refusal().is_some_and(Answer::is_too_large) =>
                {
                    self.too_large = Some(first);
                }
                _ => {}
            }
        }
        let size = topic.len() + payload.len();
        // Some brokers count the payload, others the packet.
        if let Some(refused) = &self.too_large
            && retain
            && size >= refused.size
            && payload.len() >= refused.size - refused.topic.len()
        {
            let detail = "it is too large".to_owned();
            return Err(PublishError::Refused { detail });
        }
        // The session has learned a limit on packets, which explains that end.
        let is_too_large = |suspect: &mut Suspect| suspect.size > publisher.max_packet();
        if let Some(suspect) = self.suspect.take_if(is_too_large) {
            self.branches.remove(branch_of(&suspect.topic));
        }
        if self.forbidden.contains(topic) {
            let detail = "it ends the session for it".to_owned();
            return Err(PublishError::Refused { detail });
        }
        let branch = self.branches.get(branch_of(topic));
        if branch.is_some_and(Branch::is_paused) {
            return Err(PublishError::Full);
        }
        let names = [topic, branch_of(topic)];
        let is_doubted = names.iter().any(|name| self.doubted.contains(*name));
        let publisher = match is_doubted {
            true => &publisher.after_answers(),
            false => publisher,
        };
        let delivery =
            publisher.publish_acknowledged_with(Arc::clone(topic), payload, retain, properties)?;
        for name in names {
            self.doubted.remove(name);
        }
        self.sent.push_back(Sent {
            topic: Arc::clone(topic),
            size,
            retain,
            is_doubted,
            delivery,
        });
        Ok(())
    }

    /// The broker has taken a message on this topic.
    fn allow(&mut self, topic: Arc<str>) {
        self.suspect.take_if(|suspect| suspect.topic == topic);
        self.branches.remove(branch_of(&topic));
        if self.allowed.len() < MAX_TOPICS {
            self.allowed.insert(topic);
        }
    }

    /// The messages that the broker had not taken, in order. Those that it refused, perhaps long ago, count only
    /// `with_refused`.
    fn not_taken(&mut self, with_refused: bool) -> Vec<Sent> {
        let mut not_taken = Vec::new();
        while let Some(mut sent) = self.sent.pop_front() {
            match sent.delivery.answer() {
                Some(Ok(())) => self.allow(sent.topic),
                Some(Err(PublishError::Refused { .. })) if !with_refused => {}
                _ => not_taken.push(sent),
            }
        }
        not_taken
    }

    /// The message that a session ended at, where that can be told.
    fn cause_among(&mut self, not_taken: Vec<Sent>) -> Option<Sent> {
        let topics = not_taken.iter().take(MAX_DOUBTED).map(|sent| &*sent.topic);
        let names = topics.flat_map(|topic| [topic, branch_of(topic)]);
        self.doubted = names.map(str::to_owned).collect();
        let mut not_taken = not_taken.into_iter();
        let first = not_taken.next()?;
        let is_cause = first.is_doubted || not_taken.all(|other| other.topic == first.topic);
        is_cause.then_some(first)
    }

    /// Takes that the session has ended. Returns the topic, or the filter of a branch, if it has come out that the
    /// broker forbids it.
    pub fn on_disconnected(&mut self, reason: &DisconnectReason) -> Option<Arc<str>> {
        let is_refused = reason.objection().is_some_and(Answer::is_forbidden);
        self.too_large = None;
        let mut not_taken = self.not_taken(is_refused);
        let allowed = std::mem::take(&mut self.allowed);
        not_taken.retain(|sent| !allowed.contains(&sent.topic));
        if not_taken.is_empty() || !may_be_for_a_message(reason) {
            return None;
        }
        let Sent { topic, size, .. } = self.cause_among(not_taken)?;
        let paused = self.count_end_at(branch_of(&topic));
        let before = self.suspect.take().filter(|before| before.topic == topic);
        let ends = before.map_or(1, |before| before.ends + 1);
        let enough = match topic.contains(UNCARRIED) {
            true => ENDS_UNCARRIED,
            false => ENDS,
        };
        if !is_refused && ends < enough {
            self.suspect = Some(Suspect { topic, size, ends });
            return paused;
        }
        if self.forbidden.len() >= MAX_TOPICS {
            self.forbidden.pop_first();
        }
        self.forbidden.insert(Arc::clone(&topic));
        paused.or(Some(topic))
    }

    /// Returns the branch's filter if it is paused now.
    fn count_end_at(&mut self, branch: &str) -> Option<Arc<str>> {
        let ends = self.branches.remove(branch).map_or(0, |known| known.ends);
        let counted = Branch {
            ends: ends.saturating_add(1),
            last_end: Instant::now(),
        };
        let filter = counted.is_paused().then(|| format!("{branch}/+").into());
        if self.branches.len() >= MAX_TOPICS {
            self.branches.pop_first();
        }
        self.branches.insert(branch.to_owned(), counted);
        filter
    }
}

/// Whether the broker may have closed the connection for a message that it forbids or cannot take.
pub(crate) fn may_be_for_a_message(reason: &DisconnectReason) -> bool {
    match reason.kind() {
        DisconnectReason::ClosedByBroker { detail } => {
            detail.is_none() || reason.objection().is_some()
        }
        // A connection that is closed while something is under way breaks.
        DisconnectReason::Broken { .. }
        | DisconnectReason::Contested
        | DisconnectReason::HangsUp => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use mqtt::{Event, Options, SessionSetup};
    use testkit::{Broker, SlowPath};

    use super::*;

    #[tokio::test]
    async fn publishing_just_after_a_session_has_ended_keeps_the_evidence() {
        let broker = Broker::builder().start();
        let path = SlowPath::hanging_up_at(broker.port(), |packet| packet[0] >> 4 == 3, &[]);
        let options = Options::new(path.url().parse().expect("a URL"));
        let setup = |_| SessionSetup::without_will("gw-1".to_owned(), Vec::new());
        let (publisher, mut events) = mqtt::connect(options, setup).expect("usable options");
        let (mut topics, secret) = (ForbiddenTopics::default(), Arc::from("secret"));
        let mut found = Vec::new();
        while found.len() < ENDS as usize {
            let event = tokio::time::timeout(Duration::from_mins(1), events.next()).await;
            let event = event.expect("an event in time").expect("an open client");
            // This fails once the session has ended, as when a timer fires before the event is handled.
            let _ = topics.publish(
                &publisher,
                &secret,
                Bytes::new(),
                false,
                Properties::default(),
            );
            if let Event::Disconnected { reason, .. } = event {
                found.push(topics.on_disconnected(&reason));
            }
        }
        assert_eq!(found, [None, Some(secret)]);
    }
}
