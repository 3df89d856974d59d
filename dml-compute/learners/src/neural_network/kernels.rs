//! Vectorized arithmetic on row-major matrices.
//!
//! Each vector lane computes its own result, in a fixed order and without fused multiply-add, so results do not
//! depend on the CPU or on the other rows of a batch.

use multiversion::multiversion;
use ndarray::NdFloat;

/// `f32` or `f64`.
pub(super) trait Real: NdFloat {
    fn of(value: f64) -> Self;

    /// Subtracts the nearest integer.
    fn wrap(self) -> Self;
}

impl Real for f32 {
    #[inline(always)]
    fn of(value: f64) -> Self {
        value as Self
    }

    #[inline(always)]
    fn wrap(self) -> Self {
        self - self.round_ties_even()
    }
}

impl Real for f64 {
    #[inline(always)]
    fn of(value: f64) -> Self {
        value
    }

    #[inline(always)]
    fn wrap(self) -> Self {
        self - self.round_ties_even()
    }
}

/// Adds `left` × `right` to `out`. `left` has `inner` columns, and the others have `columns`.
#[multiversion(targets("x86_64+avx2"))]
pub(super) fn add_product<T: Real>(out: &mut [T], left: &[T], right: &[T], inner: usize, columns: usize) {
    if inner == 0 || columns == 0 {
        return;
    }
    let done = add_tiles::<T, 32>(out, left, right, inner, columns, 0);
    let done = add_tiles::<T, 8>(out, left, right, inner, columns, done);
    add_tiles::<T, 1>(out, left, right, inner, columns, done);
}

/// Computes the columns from `first` in tiles of `N`, whose sums stay in registers. Returns the first column left over.
#[inline(always)]
fn add_tiles<T: Real, const N: usize>(
    out: &mut [T],
    left: &[T],
    right: &[T],
    inner: usize,
    columns: usize,
    mut first: usize,
) -> usize {
    // A build without link-time optimization does not inline `zip`, which would keep the sums in memory.
    while columns - first >= N {
        for row in 0..out.len() / columns {
            let tile =
                out[row * columns + first..].first_chunk_mut::<N>().expect("the tile is within the row");
            let mut sums = *tile;
            let mut start = first;
            for &factor in &left[row * inner..][..inner] {
                let values = right[start..].first_chunk::<N>().expect("the tile is within the row");
                for lane in 0..N {
                    sums[lane] += factor * values[lane];
                }
                start += columns;
            }
            *tile = sums;
        }
        first += N;
    }
    first
}

/// Returns the transpose of a matrix that has this many columns.
pub(super) fn transpose<T: Copy>(matrix: &[T], columns: usize) -> Vec<T> {
    let mut transposed = Vec::with_capacity(matrix.len());
    for column in 0..columns {
        transposed.extend(matrix.chunks_exact(columns).map(|row| row[column]));
    }
    transposed
}

/// Wraps the phases into [-0.5, 0.5], and returns a smooth wave of two parabolas that resembles sin(2π · phase).
#[multiversion(targets("x86_64+avx2"))]
pub(super) fn waves<T: Real>(phases: &mut [T]) -> Vec<T> {
    let mut heights = vec![T::of(0.0); phases.len()];
    for (height, phase) in heights.iter_mut().zip(phases) {
        let wrapped = T::wrap(*phase);
        *height = wrapped * (T::of(8.0) - T::of(16.0) * wrapped.abs());
        *phase = wrapped;
    }
    heights
}

/// Returns the derivative of the wave at a wrapped phase.
#[inline(always)]
pub(super) fn wave_slope<T: Real>(phase: T) -> T {
    T::of(8.0) - T::of(32.0) * phase.abs()
}
