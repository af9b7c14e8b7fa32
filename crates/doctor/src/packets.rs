//! How large a packet the broker takes, and how it shows that one is too large.
//!
//! | a packet beyond the limit | found by | a cluster |
//! |---|---|---|
//! | is announced in CONNACK (MQTT 5) | reading it | keeps below |
//! | ends the session | halving | keeps below, once it has lost a session |
//! | vanishes | sending many sizes at once | loses what it sends |

use std::time::Duration;

use bytes::Bytes;
use mqtt::PACKET_OVERHEAD;
use replica::MAX_FRAME;
use tokio::time::Instant;

use super::pace::SMALL;
use super::{Examination, Finding, Lost, Step, TestSession};

/// How long the largest frame may take: 40 KiB a second.
const LARGE_PATIENCE: Duration = Duration::from_secs(4);

/// Between the largest size that came back and the smallest that did not, so many are tried.
const STEPS: usize = 16;

/// How closely a limit is found that costs a session for each packet beyond it.
const PRECISION: usize = 1024;

/// The outcome of one large frame.
enum Sent {
    CameBack(Duration),
    EndedTheSession,
    Vanished,
}

impl Examination {
    /// The largest frame that comes back, and how long it takes.
    pub(super) async fn payload(&mut self, test: &mut TestSession) -> Step<Option<Duration>> {
        let beside = self.messages.own_topic().len() + PACKET_OVERHEAD;
        let max = test.max_packet();
        let mut needed = MAX_FRAME.min(max.saturating_sub(beside));
        if needed < MAX_FRAME {
            let announced = true;
            self.found(Finding::PacketLimit { max, announced });
        }
        let (largest, took) = match self.large(test, needed).await? {
            Sent::CameBack(took) => (needed, Some(took)),
            Sent::EndedTheSession => {
                let (largest, took) = self.halve(test, needed).await?;
                if took.is_some() {
                    needed = largest;
                    let (max, announced) = (largest + beside, false);
                    self.found(Finding::PacketLimit { max, announced });
                }
                (largest, took)
            }
            Sent::Vanished => self.sift(test, needed).await?,
        };
        self.found(Finding::Payload {
            largest,
            needed,
            took: took.unwrap_or_default(),
        });
        Ok(took)
    }

    async fn large(&mut self, test: &mut TestSession, size: usize) -> Step<Sent> {
        self.until(self.patience, "the largest frame")?;
        let patience = self.patience.max(LARGE_PATIENCE);
        let patience = patience.min(self.deadline.saturating_duration_since(Instant::now()));
        let (own, frame) = (self.messages.own_topic(), self.messages.quiet(size));
        match test.echo(&own, frame, patience).await {
            Ok(Some(took)) => Ok(Sent::CameBack(took)),
            Ok(None) | Err(Lost::TooLarge) => Ok(Sent::Vanished),
            Err(Lost::Ended) => {
                *test = self.open_own().await?;
                Ok(Sent::EndedTheSession)
            }
        }
    }

    /// The largest frame that does not end the session, and how long it took.
    async fn halve(
        &mut self,
        test: &mut TestSession,
        ended: usize,
    ) -> Step<(usize, Option<Duration>)> {
        let (mut below, mut beyond, mut took) = (0, ended, None);
        while beyond - below > PRECISION {
            let size = below.midpoint(beyond);
            match self.large(test, size).await? {
                Sent::CameBack(after) => (below, took) = (size, Some(after)),
                _ => beyond = size,
            }
        }
        Ok((below, took))
    }

    /// The largest frame that does not vanish, and how long it took.
    async fn sift(
        &mut self,
        test: &mut TestSession,
        vanished: usize,
    ) -> Step<(usize, Option<Duration>)> {
        let doubling = (0..).map(|step| SMALL << step);
        let sizes: Vec<usize> = doubling.take_while(|size| *size < vanished).collect();
        let below = self.largest_of(test, &sizes).await?;
        let beyond = (2 * below.max(SMALL)).min(vanished);
        let step = (beyond - below).div_ceil(STEPS).max(1);
        let sizes: Vec<usize> = (below..beyond).step_by(step).skip(1).collect();
        let largest = self.largest_of(test, &sizes).await?.max(below);
        let took = match largest {
            0 => None,
            size => match self.large(test, size).await? {
                Sent::CameBack(took) => Some(took),
                _ => None,
            },
        };
        Ok((largest, took))
    }

    async fn largest_of(&mut self, test: &mut TestSession, sizes: &[usize]) -> Step<usize> {
        self.until(self.patience, "the largest frame")?;
        let frames: Vec<Bytes> = sizes
            .iter()
            .map(|size| self.messages.quiet(*size))
            .collect();
        let arrived = self.arrivals(test, &frames).await?;
        Ok(arrived.into_iter().max().unwrap_or_default())
    }
}
