//! The one source of chance: everything a seed decides, it decides here, in order.

/// The seeded generator, with the distributions that the simulator needs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rng(raft::Rng);

impl Rng {
    pub(crate) fn new(seed: u64) -> Rng {
        Rng(raft::Rng::new(
            seed.wrapping_mul(0xd134_2543_de82_ef95) ^ 0x5851_f42d_4c95_7f2d,
        ))
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0.draw()
    }

    /// From zero up to, not including, `bound`; zero for a bound of zero.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0.number_below(bound)
    }

    /// From `low` to `high`, both included.
    pub(crate) fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high - low + 1)
    }

    /// From `low` to `high`, as often in each half of that by ratio as in the other.
    pub(crate) fn spread(&mut self, low: u64, high: u64) -> u64 {
        let uniform = (self.next() >> 11) as f64 / (1u64 << 53) as f64;
        (low as f64 * (high as f64 / low as f64).powf(uniform)) as u64
    }

    /// True once in a while: with this probability.
    pub(crate) fn chance(&mut self, probability: f64) -> bool {
        probability > 0.0 && (self.next() >> 11) as f64 / (1u64 << 53) as f64 <= probability
    }

    /// One of `items`; `None` where there is none.
    pub(crate) fn pick<'a, T>(&mut self, items: &'a [T]) -> Option<&'a T> {
        items.get(self.below(items.len() as u64) as usize)
    }

    /// Waits that follow one another like rare events do, `mean` apart.
    pub(crate) fn exponential(&mut self, mean: u64) -> u64 {
        let uniform = ((self.next() >> 11) + 1) as f64 / (1u64 << 53) as f64;
        (-uniform.ln() * mean as f64) as u64
    }

    pub(crate) fn bytes<const N: usize>(&mut self) -> [u8; N] {
        std::array::from_fn(|_| self.next() as u8)
    }
}
