//! Callers that wait for changes of the state, by the token under which they were asked for.

use std::collections::BTreeMap;
use std::ops::Bound;

use replica::{Token, Watched};
use tokio::sync::oneshot;

/// How many are looked at when another comes, and none twice in a step. Thousands ask again after one change: a
/// look at all of them each time would cost more than the change.
const LOOKED_AT: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Watchers {
    answers: BTreeMap<Token, oneshot::Sender<Watched>>,
    /// The last that was looked at.
    looked_at: Option<Token>,
    /// How many more may be looked at in this step; `None`: all.
    looks_left: Option<usize>,
}

impl Watchers {
    pub(crate) fn next_step(&mut self) {
        self.looks_left = None;
    }

    /// Adds one; others that have stopped waiting since are taken out and returned.
    pub(crate) fn add(&mut self, token: Token, answer: oneshot::Sender<Watched>) -> Vec<Token> {
        let left = self.looks_left.get_or_insert(self.answers.len());
        let most = LOOKED_AT.min(*left);
        *left -= most;
        let after = self.looked_at.map_or(Bound::Unbounded, Bound::Excluded);
        // From behind the last that was looked at, and then from the first.
        let later = self.answers.range((after, Bound::Unbounded));
        let earlier = self.looked_at.map(|last| self.answers.range(..=last));
        let mut gone = Vec::new();
        for (token, answer) in later.chain(earlier.into_iter().flatten()).take(most) {
            self.looked_at = Some(*token);
            gone.extend(answer.is_closed().then_some(*token));
        }
        for token in &gone {
            self.answers.remove(token);
        }
        self.answers.insert(token, answer);
        gone
    }

    /// The state ends in favour of another one, which everybody has to read anew.
    pub(crate) fn end(&mut self) {
        for (_, answer) in std::mem::take(&mut self.answers) {
            let _ = answer.send(crate::kv::command::REPLACED);
        }
    }

    /// A caller that went away does not want to know.
    pub(crate) fn answer(&mut self, token: Token, watched: Watched) {
        if let Some(answer) = self.answers.remove(&token) {
            let _ = answer.send(watched);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    type Waiting = oneshot::Receiver<Watched>;

    /// Adds callers that wait; how many others were found to have stopped.
    fn add(watchers: &mut Watchers, waiting: &mut Vec<Waiting>, tokens: Range<u64>) -> usize {
        let add = |token| {
            let (answer, answered) = oneshot::channel();
            waiting.push(answered);
            watchers.add(Token(token), answer).len()
        };
        tokens.map(add).sum()
    }

    /// However many wait, those that stopped are found when a few more have come.
    #[test]
    fn finds_all_that_have_stopped() {
        let (mut watchers, mut waiting) = (Watchers::default(), Vec::new());
        assert_eq!(add(&mut watchers, &mut waiting, 0..2_000), 0);
        waiting.drain(500..1_500);
        watchers.next_step();
        assert_eq!(add(&mut watchers, &mut waiting, 2_000..2_008), 1_000);
        assert_eq!(watchers.answers.len(), waiting.len());
    }

    #[test]
    fn looks_at_none_twice_in_a_step() {
        let (mut watchers, mut waiting) = (Watchers::default(), Vec::new());
        add(&mut watchers, &mut waiting, 0..100);
        watchers.next_step();
        add(&mut watchers, &mut waiting, 100..101);
        waiting.clear();
        assert_eq!(add(&mut watchers, &mut waiting, 101..200), 0);
        watchers.next_step();
        assert_eq!(add(&mut watchers, &mut waiting, 200..201), 101);
    }
}
