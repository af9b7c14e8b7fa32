//! Whether something grows, told from how it goes up and down.

/// Of a shorter half nothing can be said: a process is warm after some minutes, and a snapshot, which
/// memory goes up and down by, is saved every half a minute.
const LEAST_SECONDS: f64 = 290.0;

/// What was measured at which second, in order.
#[derive(Debug, Default)]
pub(crate) struct Course {
    samples: Vec<(f64, f64)>,
}

/// Growth in the second half, and how long that was.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Growth {
    pub(crate) by: f64,
    pub(crate) seconds: f64,
}

impl Course {
    pub(crate) fn add(&mut self, second: f64, value: f64) {
        self.samples.push((second, value));
    }

    /// By the straight line that is nearest to all samples of the second half (least squares); `None` when
    /// that half is too short.
    pub(crate) fn growth(&self) -> Option<Growth> {
        let (first, last) = (self.samples.first()?.0, self.samples.last()?.0);
        let middle = (first + last) / 2.0;
        let half = &self.samples[self.samples.partition_point(|(second, _)| *second < middle)..];
        let seconds = last - middle;
        if seconds < LEAST_SECONDS {
            return None;
        }
        let mean =
            |of: fn(&(f64, f64)) -> f64| half.iter().map(of).sum::<f64>() / half.len() as f64;
        let (second, value) = (mean(|sample| sample.0), mean(|sample| sample.1));
        let (mut product, mut square) = (0.0, 0.0);
        for sample in half {
            let distance = sample.0 - second;
            product += distance * (sample.1 - value);
            square += distance * distance;
        }
        let by = product / square * seconds;
        Some(Growth { by, seconds })
    }
}
