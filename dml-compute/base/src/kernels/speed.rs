//! A fixed piece of work that resembles building a histogram, whose duration measures a machine's speed.

use std::hint::black_box;

/// The number of additions in [`run_probe`].
pub const PROBE_OPERATIONS: u64 = 1 << 20;

/// Adds pseudorandom words to the bins of four features.
pub fn run_probe() {
    let mut sums = [[0_u64; 256]; 4];
    let mut word = black_box(1_u64);
    for _ in 0..PROBE_OPERATIONS / 4 {
        // Knuth's MMIX generator, whose high bytes are the most random.
        word = word.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        for (feature, bin) in sums.iter_mut().zip(word.to_be_bytes()) {
            feature[usize::from(bin)] = feature[usize::from(bin)].wrapping_add(word);
        }
    }
    black_box(sums);
}
