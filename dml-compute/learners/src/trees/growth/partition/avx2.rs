//! Partitions eight rows per step, with a permutation from a lookup table.

use std::arch::x86_64::{
    __m256i, _MM_HINT_T0, _mm_cvtsi64_si128, _mm_prefetch, _mm256_castsi256_ps, _mm256_cmpeq_epi32,
    _mm256_cmpgt_epi32, _mm256_cvtepu8_epi32, _mm256_extract_epi32, _mm256_movemask_ps, _mm256_or_si256,
    _mm256_permutevar8x32_epi32, _mm256_set1_epi32, _mm256_setr_epi32,
};

use super::{RowRouter, SideCounts};

/// The number of rows per step.
const LANES: usize = 8;
/// The number of rows whose bins are read in one loop, in which the CPU can overlap their cache misses.
const BLOCK_ROWS: usize = 64;
/// The prefetch distance.
const PREFETCH_ROWS: usize = 256;

/// The positions of the set bits of each byte, in ascending order.
static SET_BITS: [[u8; LANES]; 256] = {
    let mut table = [[0; LANES]; 256];
    let mut mask = 0;
    while mask < 256 {
        let mut rest = mask;
        let mut lane = 0;
        while rest != 0 {
            table[mask][lane] = usize::trailing_zeros(rest) as u8;
            rest &= rest - 1;
            lane += 1;
        }
        mask += 1;
    }
    table
};

/// Routes all whole blocks of `rows`: left rows to the start of `rows`, and right rows to the start of `buffer`.
/// `counts` must be zero, and receives the numbers of both.
#[inline]
#[target_feature(enable = "avx2,popcnt")]
pub(super) fn route_blocks(router: RowRouter, rows: &mut [u32], buffer: &mut [u32], counts: &mut SideCounts) {
    let first_right_bin = _mm256_set1_epi32(i32::from(router.last_left_bin) + 1);
    let extra_left_bin = _mm256_set1_epi32(router.extra_left_bin.into());
    let mut bins = [0; BLOCK_ROWS];
    while let Some(&block) = rows[counts.left + counts.right..].first_chunk::<BLOCK_ROWS>() {
        let ahead = rows.get(counts.left + counts.right + PREFETCH_ROWS..).and_then(<[u32]>::first_chunk);
        let ahead = ahead.unwrap_or(&block);
        let prefetch = |&row: &u32| {
            _mm_prefetch::<_MM_HINT_T0>(
                router.bins.as_ptr().wrapping_add(row as usize * router.stride).cast(),
            );
        };
        if router.stride == 1 {
            // In a column, neighboring rows of a large node share a cache line.
            ahead.as_chunks::<LANES>().0.iter().for_each(|rows| prefetch(&rows[0]));
            for (bins, rows) in bins.as_chunks_mut::<LANES>().0.iter_mut().zip(block.as_chunks::<LANES>().0) {
                bins.iter_mut().zip(rows).for_each(|(bin, &row)| *bin = router.bins[row as usize]);
            }
        } else {
            ahead.iter().for_each(prefetch);
            bins.iter_mut().zip(block).for_each(|(bin, row)| *bin = router.bin(row));
        }
        for (&bins, &batch) in bins.as_chunks().0.iter().zip(block.as_chunks().0) {
            let bins = widen(bins);
            let goes_left = _mm256_or_si256(
                _mm256_cmpgt_epi32(first_right_bin, bins),
                _mm256_cmpeq_epi32(bins, extra_left_bin),
            );
            let mask = _mm256_movemask_ps(_mm256_castsi256_ps(goes_left)) as u8;
            // The surplus lanes land on rows that were already read, and later steps overwrite them.
            rows[counts.left..counts.left + LANES].copy_from_slice(&compress(batch, mask));
            buffer[counts.right..counts.right + LANES].copy_from_slice(&compress(batch, !mask));
            counts.left += mask.count_ones() as usize;
            counts.right += LANES - mask.count_ones() as usize;
        }
    }
}

#[inline]
#[target_feature(enable = "avx2")]
fn widen(bytes: [u8; LANES]) -> __m256i {
    _mm256_cvtepu8_epi32(_mm_cvtsi64_si128(i64::from_le_bytes(bytes)))
}

/// Moves the rows whose bit is set in `mask` to the front. This compiles to one load, permutation and store.
#[inline]
#[target_feature(enable = "avx2")]
fn compress(rows: [u32; LANES], mask: u8) -> [u32; LANES] {
    let [a, b, c, d, e, f, g, h] = rows;
    let rows =
        _mm256_setr_epi32(a as i32, b as i32, c as i32, d as i32, e as i32, f as i32, g as i32, h as i32);
    let moved = _mm256_permutevar8x32_epi32(rows, widen(SET_BITS[usize::from(mask)]));
    [
        _mm256_extract_epi32::<0>(moved) as u32,
        _mm256_extract_epi32::<1>(moved) as u32,
        _mm256_extract_epi32::<2>(moved) as u32,
        _mm256_extract_epi32::<3>(moved) as u32,
        _mm256_extract_epi32::<4>(moved) as u32,
        _mm256_extract_epi32::<5>(moved) as u32,
        _mm256_extract_epi32::<6>(moved) as u32,
        _mm256_extract_epi32::<7>(moved) as u32,
    ]
}
