//! A sequential random number generator. The same seed and the same sequence of calls give the same results.

use alloc::vec::Vec;
use core::time::Duration;

use crate::rng;

/// A seeded generator that draws consecutive indices from [`rng`].
#[derive(Debug, Clone)]
pub(crate) struct SeededRng {
    seed: u64,
    draws: u64,
}

impl SeededRng {
    pub(crate) fn new(seed: u64) -> Self {
        Self { seed, draws: 0 }
    }

    /// Returns 64 random bits.
    pub(crate) fn next_u64(&mut self) -> u64 {
        self.draws += 1;
        rng::draw(self.seed, self.draws)
    }

    /// Returns an integer in `0..n`, or 0 if `n` is 0.
    pub(crate) fn below(&mut self, n: usize) -> usize {
        self.draws += 1;
        rng::below(self.seed, self.draws, n as u64) as usize
    }

    /// Returns `true` with probability 1/`n`, and never if `n` is 0.
    pub(crate) fn one_in(&mut self, n: u32) -> bool {
        n > 0 && self.below(n as usize) == 0
    }

    /// Returns a duration between `from` and `to` milliseconds.
    pub(crate) fn millis_between(&mut self, from: u64, to: u64) -> Duration {
        Duration::from_micros(from * 1000 + self.below(((to - from) * 1000) as usize) as u64)
    }

    /// Returns a random element, or `None` if the slice is empty.
    pub(crate) fn choose<T: Copy>(&mut self, items: &[T]) -> Option<T> {
        if items.is_empty() { None } else { Some(items[self.below(items.len())]) }
    }

    /// Keeps a random sample of at most `n` items.
    pub(crate) fn retain_sample<T>(&mut self, n: usize, items: &mut Vec<T>) {
        while items.len() > n {
            let index = self.below(items.len());
            items.swap_remove(index);
        }
    }
}
