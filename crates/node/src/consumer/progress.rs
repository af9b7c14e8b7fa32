//! Reports the progress of the leader's connection to the listeners, which then forget those messages.

use std::time::Duration;

use mqtt::Qos;
use replica::consumer::{Done, Report, Reporter, Signal};
use tokio::time::Instant;

use super::Output;
use super::consume::Consumer;
use super::listener::{MARKS, REPORTS};
use crate::brokers::setup::random;
use crate::clock;
use crate::error::Result;
use crate::messaging::PublishOptions;

/// How long a report that is not full waits while further messages follow.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

/// How often a busy leader publishes a mark, which ends the listeners' memory of messages that it never gets.
const MARK_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Progress {
    reporter: Reporter,
    out: Output,
    marks_topic: String,
    reports_topic: String,
    /// A receipt has only the reports of its own call, so all earlier ones must have been sent.
    is_exact: bool,
    reported_at: Option<Instant>,
    marked_at: Instant,
}

impl Progress {
    /// Begins to report, after the reports of the last commit. Returns `None` if the consumer's nodes do not listen.
    pub(super) async fn begin(
        consumer: &Consumer,
        out: &Output,
        committed: &[Report],
    ) -> Result<Option<Progress>> {
        let (listener, term) = (
            &consumer.listener,
            consumer.node.shared().status.borrow().term,
        );
        let may_report = consumer.may_listen() && listener.state().has_access == Some(true);
        let unreported_term = {
            let state = &mut *listener.state();
            std::mem::replace(&mut state.unreported_term, (!may_report).then_some(term))
        };
        if !may_report {
            return Ok(None);
        }
        let mut progress = Progress {
            reporter: Reporter::new(term, clock::now().0, out.publisher().max_packet()),
            out: out.clone(),
            marks_topic: consumer.topic(MARKS),
            reports_topic: consumer.topic(REPORTS),
            is_exact: consumer.options.is_exact,
            reported_at: None,
            marked_at: Instant::now(),
        };
        if unreported_term.is_some() {
            progress.publish(&Signal::Reset).await?;
        }
        for report in committed {
            progress.publish(&Signal::Repeat(report.clone())).await?;
        }
        progress.send_next(false).await?;
        if !out.publisher().is_resumed() {
            progress.publish(&Signal::NewSession).await?;
        }
        Ok(Some(progress))
    }

    /// Returns the reports that these entries will cause.
    pub(super) fn preview(&self, done: impl IntoIterator<Item = Done>) -> Vec<Report> {
        self.reporter.preview(done)
    }

    /// Reports these entries now or soon. Call this before they are acknowledged.
    pub(super) async fn add(&mut self, done: Vec<Done>) -> Result<()> {
        let has_message = done.iter().any(|it| !matches!(it, Done::Mark { .. }));
        // A listener must know of every start that has left the session.
        let has_mark = done.iter().any(|it| matches!(it, Done::Mark { .. }));
        self.reporter.extend(done);
        let now = Instant::now();
        let is_due = (self.reported_at).is_none_or(|at| now - at >= REPORT_INTERVAL);
        if is_due || has_mark || self.is_exact || self.reporter.is_full() {
            self.reported_at = Some(now);
            self.flush().await?;
        }
        if has_message && now - self.marked_at >= MARK_INTERVAL {
            self.mark().await?;
        }
        Ok(())
    }

    /// Sends all reports. It is cancel safe.
    pub(super) async fn flush(&mut self) -> Result<()> {
        while !self.reporter.is_empty() {
            self.send_next(false).await?;
        }
        Ok(())
    }

    /// Sends all reports, and says that no further message has reached the handler.
    pub(super) async fn end(&mut self) -> Result<()> {
        self.flush().await?;
        self.send_next(true).await
    }

    async fn send_next(&mut self, is_last: bool) -> Result<()> {
        let report = self.reporter.next_report(is_last);
        self.publish(&Signal::Report(report)).await?;
        self.reporter.on_sent();
        Ok(())
    }

    /// Publishes a mark, and returns its number.
    pub(super) async fn mark(&mut self) -> Result<u64> {
        let mark = u64::from_be_bytes(random()?);
        self.marked_at = Instant::now();
        let signal = Signal::Mark(mark).encode();
        self.out.publish(&self.marks_topic, signal).await?;
        Ok(mark)
    }

    /// Publishes a fence, and returns its number. Only the listeners get it, unless it `is_for_session`.
    pub(super) async fn fence(&self, is_for_session: bool) -> Result<u64> {
        let fence = u64::from_be_bytes(random()?);
        let topic = match is_for_session {
            true => &self.marks_topic,
            false => &self.reports_topic,
        };
        self.publish_on(topic, &Signal::Fence(fence)).await?;
        Ok(fence)
    }

    pub(super) fn reporter(&self) -> &Reporter {
        &self.reporter
    }

    /// Publishes a signal for the listeners.
    pub(super) async fn publish(&self, signal: &Signal) -> Result<()> {
        self.publish_on(&self.reports_topic, signal).await
    }

    async fn publish_on(&self, topic: &str, signal: &Signal) -> Result<()> {
        let options = PublishOptions::default().qos(Qos::AtMostOnce);
        self.out.publish_with(topic, signal.encode(), options).await
    }
}
