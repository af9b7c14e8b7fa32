//! The replay window: each frame of an admitted process is taken once.

/// How far sequence numbers may arrive out of order.
const WINDOW: u64 = 4_096;

/// The sequence numbers seen of one process: the newest, and a bit for each of the `WINDOW`
/// before it.
pub(crate) struct Window {
    /// One more than the newest number seen.
    end: u64,
    /// `None`: all before `end`.
    seen: Option<Box<Seen>>,
}

type Seen = [u64; (WINDOW / 64) as usize];

const ALL: Seen = [u64::MAX; (WINDOW / 64) as usize];

impl Window {
    /// The window of a process that its frame `sequence` has admitted: of what it sent before,
    /// only the `kept` are still taken.
    pub(crate) fn opened_by(sequence: u64, kept: impl Iterator<Item = u64>) -> Window {
        let mut window = Window {
            end: sequence.saturating_add(1),
            seen: None,
        };
        for kept in kept.filter(|kept| *kept < sequence && sequence - kept < WINDOW) {
            let (word, bit) = Window::place(kept);
            window.seen()[word] &= !bit;
        }
        window
    }

    /// Nothing that was sent before the newest number is taken from now on.
    pub(crate) fn rest(&mut self) {
        self.seen = None;
    }

    /// Whether `sequence` would be seen for the first time.
    pub(crate) fn takes(&self, sequence: u64) -> bool {
        if sequence >= self.end {
            return sequence != u64::MAX;
        }
        let (word, bit) = Window::place(sequence);
        let seen = self.seen.as_ref();
        self.end - sequence <= WINDOW && seen.is_some_and(|seen| seen[word] & bit == 0)
    }

    /// Whether `sequence` is seen for the first time.
    pub(crate) fn admit(&mut self, sequence: u64) -> bool {
        if !self.takes(sequence) {
            return false;
        }
        if sequence >= self.end {
            self.advance(sequence + 1);
        }
        let (word, bit) = Window::place(sequence);
        if let Some(seen) = &mut self.seen {
            seen[word] |= bit;
        }
        true
    }

    fn advance(&mut self, end: u64) {
        let skipped = self.end..end - 1;
        if skipped.end - skipped.start >= WINDOW {
            self.seen().fill(0);
        } else {
            for skipped in skipped {
                let (word, bit) = Window::place(skipped);
                self.seen()[word] &= !bit;
            }
        }
        self.end = end;
    }

    fn seen(&mut self) -> &mut Seen {
        self.seen.get_or_insert_with(|| Box::new(ALL))
    }

    fn place(sequence: u64) -> (usize, u64) {
        let at = sequence % WINDOW;
        ((at / 64) as usize, 1 << (at % 64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_number_is_admitted_once() {
        let mut window = Window::opened_by(0, std::iter::empty());
        for (sequence, fresh) in [
            (0, false),
            (5, true),
            (3, true),
            (3, false),
            (5 + WINDOW, true),
            (5, false),
            (6, true),
            (6, false),
            (5 + WINDOW, false),
            (10 * WINDOW, true),
            (9 * WINDOW, false),
            (9 * WINDOW + 1, true),
            (u64::MAX, false),
            (u64::MAX - 1, true),
            (u64::MAX - 1, false),
        ] {
            assert_eq!(window.admit(sequence), fresh, "{sequence}");
        }
    }

    /// A broker that kept a process's frames cannot play them to a receiver that admits it now.
    #[test]
    fn nothing_from_before_the_echo_is_admitted_but_what_was_kept() {
        let mut window = Window::opened_by(9_000, [8_999, 8_000, 100].into_iter());
        for (sequence, fresh) in [
            (9_000, false),
            (8_999, true),
            (8_999, false),
            (8_998, false),
            (8_000, true),
            (100, false),
            (9_001, true),
            (9_003, true),
            (9_002, true),
        ] {
            assert_eq!(window.admit(sequence), fresh, "{sequence}");
        }
    }

    /// The window against a twin that remembers everything.
    #[test]
    fn window_agrees_with_a_set() {
        let mut window = Window::opened_by(0, std::iter::empty());
        let mut seen = std::collections::BTreeSet::from([0]);
        let mut rng = raft::Rng::new(1);
        let mut newest = 0u64;
        for _ in 0..200_000 {
            let spread = rng.number_below(WINDOW + WINDOW / 2);
            let sequence = (newest + 40).saturating_sub(spread);
            newest = newest.max(sequence);
            let expected = newest - sequence < WINDOW && seen.insert(sequence);
            assert_eq!(window.admit(sequence), expected, "{sequence} of {newest}");
        }
    }
}
