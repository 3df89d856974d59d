//! The memory estimate of a fit by Newton's method or L-BFGS.

use super::{
    derivatives::{MAX_L1_WEIGHTS, MAX_NEWTON_WEIGHTS},
    optimizer::LBFGS_HISTORY,
    pass::MAX_BLOCK_CELLS,
};
use crate::{
    FitMemory, FitSize,
    interface::{learner::CHUNKS_PER_THREAD, memory::GROWTH},
    linear_models::panel::ROWS,
};

/// Estimates the memory of a fit with this many outputs.
pub(super) fn estimate(size: &FitSize, outputs: usize, is_l1: bool, is_weighted: bool) -> FitMemory {
    let outputs = outputs as f64;
    let order = size.width as f64 + 1.0;
    let weights = outputs * order;

    // The width is an upper bound, so a fit may have a Hessian although `weights` exceeds the limit.
    let max_weights = if is_l1 { MAX_L1_WEIGHTS } else { MAX_NEWTON_WEIGHTS } as f64;
    let hessian_order = order.min((max_weights / outputs).floor());
    let pairs = if hessian_order >= 2.0 { outputs * (outputs + 1.0) / 2.0 } else { 0.0 };
    let hessian = pairs * (hessian_order * (hessian_order + 1.0) / 2.0 + 4.0);
    let sums = weights + hessian;

    // The state is fetched, decoded, cloned and serialized.
    let history = if weights > max_weights { 2.0 * LBFGS_HISTORY as f64 } else { 0.0 };
    let states = (3.0 + GROWTH) * (history + 5.0) * weights;
    // A Newton step assembles the full Hessian, copies it twice, and keeps the previous one.
    let step = 6.0 * hessian;

    let unit_rows = size.rows_in(size.unit_chunks());
    let rows = if size.plan.units == 1 { unit_rows } else { unit_rows.min(size.rows_in(size.threads)) };
    let row_values = if is_weighted { 4.0 } else { 3.0 };
    let blocks = (rows * size.width as f64).min(MAX_BLOCK_CELLS as f64) + row_values * rows;
    let columns = (outputs + pairs) * if is_weighted { 2.0 } else { 1.0 };
    let panels = ROWS as f64 * (2.0 * (order + 8.0) + columns);
    let pass = blocks + size.accumulation_values(sums, panels);
    // A fit with several units starts with passes over the sample.
    let sample_threads = if size.plan.units == 1 { 0.0 } else { size.threads.min(8) as f64 };
    let sample_pass = sample_threads * (CHUNKS_PER_THREAD as f64 * sums + panels);
    let reduce = size.partials_values(sums) + sample_pass;

    let model = outputs * size.row_values();
    let memory = FitMemory::from_values(pass.max(reduce) + states + step, model);
    FitMemory::new(memory.peak.saturating_add(size.sample_bytes()), memory.model)
}
