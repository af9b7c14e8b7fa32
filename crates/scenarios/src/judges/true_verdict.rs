//! The verdict is not ok while work has long been stopped, and becomes ok once all is well.

use super::{Court, LONG, Span, gist};
use crate::history::{Fact, Phase};
use crate::plan::Event;

impl Court<'_> {
    pub(super) fn true_verdict(&mut self) {
        let mut last = None;
        let end = self.timeline.end;
        for (at, fact) in self.history.0.iter().take_while(|(at, _)| *at < end) {
            let Fact::Health {
                node,
                is_ok,
                is_node_ok,
                verdict,
                ..
            } = fact
            else {
                continue;
            };
            last = Some((*is_ok, verdict));
            let is_stopped = self
                .timeline
                .gaps
                .iter()
                .any(|gap| gap.start + LONG <= *at && *at < gap.end);
            if *is_ok && is_stopped {
                self.find(
                    &["true-verdict", self.work(), "ok-while-stopped"],
                    format!("{node} says ok at {at}"),
                );
            }
            let is_calm = |span: &Span| {
                span.is_alone
                    && matches!(
                        span.phase,
                        Phase::Start | Phase::Event(Event::Backlog { .. })
                    )
            };
            if !is_node_ok
                && self
                    .spans
                    .iter()
                    .rfind(|it| it.start <= *at)
                    .is_some_and(is_calm)
                && self.timeline.is_working()
            {
                self.find(
                    &["true-verdict", self.work(), "unfit-without-fault"],
                    format!("{node} says that it is not ok at {at}: {verdict}"),
                );
            }
        }
        if let Some((false, verdict)) = last
            && self.timeline.is_working()
            && !self.may_need_operator()
        {
            self.find(
                &["true-verdict", "never-ok", &gist(verdict)],
                format!("all is well, but the verdict is: {verdict}"),
            );
        }
    }
}
