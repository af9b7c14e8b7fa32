//! Whether the broker keeps the order that the flags of a pair rely on (docs/internals/proof.md).
//!
//! ```text
//! retain 1, 2, 3, 4 at once ─► they come back in this order
//! read the flag, read them  ─► the answers come in this order
//! read them again and again ─► no answer goes back, and 4 stays in the end
//! ```
//!
//! A running node's flag must not be written, so the values are quiet frames on the node's own topic. Disorder is rare
//! where it happens at all, so the rounds are many. A broker may store late: only the order counts.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use mqtt::Qos;
use tokio::time::Instant;

use super::retained::FIRST_PAUSE;
use super::{AsTiebreaker, Disorder, Examination, News, Step, TestSession};

/// So many rounds are played, unless they take longer than this.
const ROUNDS: usize = 300;
const ROUNDS_FOR: Duration = Duration::from_secs(2);

/// How many values a round retains without waiting.
const BURST: usize = 4;

/// The first rounds read once more after this time: an earlier value may be stored when the last has been read.
const CAREFUL_ROUNDS: usize = 6;
const STRAGGLERS: Duration = Duration::from_millis(100);

const WHAT: &str = "the order of retained messages";

/// Why the rounds end early.
enum Stop {
    Saw(Disorder),
    /// Something did not come, which says nothing of order.
    Unanswered,
}

/// The values that were retained on one topic, and what has come back of them.
struct Trial {
    session: TestSession,
    topic: String,
    sent: Vec<Bytes>,
    /// Positions in `sent`.
    delivered: BTreeSet<usize>,
    newest_read: usize,
}

impl Examination {
    /// `flag` is a topic on which a message is retained.
    pub(super) async fn check_order(&mut self, flag: &str) -> Step<AsTiebreaker> {
        let (topic, first) = (self.messages.own_topic(), self.messages.quiet(0));
        self.to_clear.push(topic.clone());
        let session = self.open(&[]).await?;
        let _ = session.say(&topic, first.clone(), Qos::AtLeastOnce, true);
        session.close().await;
        // From here on each read has one answer, so none is taken for that of another.
        if !self.comes_to_retain(&topic, Some(&first)).await? {
            return Ok(AsTiebreaker::OrderUnknown);
        }
        let mut trial = Trial {
            session: self.open(&[]).await?,
            topic,
            sent: vec![first],
            delivered: BTreeSet::new(),
            newest_read: 0,
        };
        let played = self.play(&mut trial, flag).await?;
        trial.session.close().await;
        Ok(match played {
            Ok(rounds) => AsTiebreaker::InOrder(rounds),
            Err(Stop::Saw(disorder)) => AsTiebreaker::OutOfOrder(disorder),
            Err(Stop::Unanswered) => AsTiebreaker::OrderUnknown,
        })
    }

    /// Returns the number of rounds.
    async fn play(&mut self, trial: &mut Trial, flag: &str) -> Step<Result<usize, Stop>> {
        let end = Instant::now() + ROUNDS_FOR;
        let mut topics = [flag.to_owned(), trial.topic.clone()];
        if let Err(stop) = trial
            .read(&topics, self.until(2 * self.patience, WHAT)?)
            .await
        {
            return Ok(Err(stop));
        }
        let mut rounds = 0;
        while rounds < ROUNDS && (rounds == 0 || Instant::now() < end) {
            let values = [(); BURST].map(|()| self.messages.quiet(0));
            let until = self.until(2 * self.patience + self.storing_patience(), WHAT)?;
            let mut played = trial.round(values, &topics, until).await;
            if played.is_ok() && rounds < CAREFUL_ROUNDS {
                tokio::time::sleep(STRAGGLERS).await;
                played = trial
                    .read(&topics, self.until(2 * self.patience, WHAT)?)
                    .await;
            }
            if let Err(stop) = played {
                return Ok(Err(stop));
            }
            topics.reverse();
            rounds += 1;
        }
        Ok(Ok(rounds))
    }
}

impl Trial {
    async fn round(
        &mut self,
        values: [Bytes; BURST],
        topics: &[String],
        until: Instant,
    ) -> Result<(), Stop> {
        let (first, last) = (self.sent.len(), self.sent.len() + BURST - 1);
        for value in values {
            self.sent.push(value.clone());
            let _ = self.session.say(&self.topic, value, Qos::AtLeastOnce, true);
        }
        while !self.delivered.contains(&last) {
            match self.session.hear(until).await {
                News::Message(message) => self.on_delivery(&message.payload)?,
                News::Refused { .. } => {}
                News::Ended(_) | News::Silence => return Err(Stop::Unanswered),
            }
        }
        self.read(topics, until).await?;
        let mut pause = FIRST_PAUSE;
        while self.newest_read < last {
            if Instant::now() + 2 * pause > until {
                return Err(match self.newest_read >= first {
                    true => Stop::Saw(Disorder::Stored),
                    false => Stop::Unanswered,
                });
            }
            tokio::time::sleep(pause).await;
            pause = (2 * pause).min(8 * FIRST_PAUSE);
            // The answer may come after the time for storing is over.
            let patience = until.max(Instant::now() + ROUNDS_FOR);
            let own = [self.topic.clone()];
            self.read(&own, patience).await?;
        }
        Ok(())
    }

    async fn read(&mut self, topics: &[String], until: Instant) -> Result<(), Stop> {
        let messages = self.session.read(topics, until).await;
        let mut asked = topics.iter().peekable();
        for message in messages.ok_or(Stop::Unanswered)? {
            if !message.retained {
                self.on_delivery(&message.payload)?;
                continue;
            }
            self.on_answer(&message.payload)?;
            asked.next_if(|topic| **topic == message.topic);
        }
        match asked.next() {
            Some(_) => Err(Stop::Saw(Disorder::Answered)),
            None => Ok(()),
        }
    }

    /// A value may come twice, or not at all.
    fn on_delivery(&mut self, payload: &Bytes) -> Result<(), Stop> {
        match self.position(payload).filter(|at| *at > 0) {
            Some(at) if self.delivered.insert(at) && self.delivered.last() != Some(&at) => {
                Err(Stop::Saw(Disorder::Delivered))
            }
            _ => Ok(()),
        }
    }

    fn on_answer(&mut self, payload: &Bytes) -> Result<(), Stop> {
        let at = self.position(payload).unwrap_or(self.newest_read);
        match at < std::mem::replace(&mut self.newest_read, at) {
            true => Err(Stop::Saw(Disorder::Stored)),
            false => Ok(()),
        }
    }

    fn position(&self, payload: &Bytes) -> Option<usize> {
        self.sent.iter().rposition(|sent| sent == payload)
    }
}
