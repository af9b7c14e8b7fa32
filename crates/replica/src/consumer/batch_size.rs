//! Finds the largest batch that stays within the limits of a call: its time, its keys, its commit and its publishes.
//!
//! Those limits depend on what the handler does, so only trying shows them. A batch that exceeds one is halved. The
//! size then doubles again, and waits longer each time that this has proved too much.

/// The most successful calls between two tries of a larger batch.
const MAX_PATIENCE: u32 = 16;

/// The size of a consumer's batches.
#[derive(Clone, Debug)]
pub struct BatchSize {
    limit: usize,
    /// How many full batches have succeeded at this limit, and how many it takes to double it.
    successes: u32,
    patience: u32,
    /// Whether the last change was a doubling.
    has_grown: bool,
}

impl BatchSize {
    /// Begins with the limit that the program has set.
    pub fn new(limit: usize) -> BatchSize {
        BatchSize {
            limit,
            successes: 0,
            patience: 1,
            has_grown: false,
        }
    }

    /// The most messages for the next call.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// A batch of `count` messages was too large.
    pub fn halve(&mut self, count: usize) {
        (self.limit, self.successes) = (count.div_ceil(2), 0);
        if std::mem::take(&mut self.has_grown) {
            self.patience = MAX_PATIENCE.min(2 * self.patience);
        }
    }

    /// A batch of `count` messages has succeeded. `max` is the limit that the program has set.
    pub fn on_success(&mut self, count: usize, max: usize) {
        self.successes += u32::from(count >= self.limit);
        if self.successes >= self.patience {
            (self.limit, self.successes) = (max.min(2 * self.limit), 0);
            if std::mem::replace(&mut self.has_grown, true) {
                self.patience = 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes calls of which only those up to `fits` succeed, and returns how many have not.
    fn misses(size: &mut BatchSize, calls: usize, fits: usize) -> usize {
        let mut call = || match size.limit() {
            count if count > fits => {
                size.halve(count);
                1
            }
            count => {
                size.on_success(count, 500);
                0
            }
        };
        (0..calls).map(|_| call()).sum()
    }

    #[test]
    fn a_lasting_limit_costs_few_calls_and_a_passing_one_is_soon_forgotten() {
        let mut size = BatchSize::new(500);
        assert!(misses(&mut size, 1_000, 90) < 70);
        misses(&mut size, 40, usize::MAX);
        assert_eq!(size.limit(), 500);
        misses(&mut size, 20, 0);
        assert_eq!(size.limit(), 1);
        misses(&mut size, 12, usize::MAX);
        assert_eq!(size.limit(), 500);
    }
}
