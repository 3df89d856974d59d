//! Reads the training rows, or a random sample of them if they exceed the memory budget.

use dml_core::{Params, rng, sort::SharedSort};

use crate::{Fit, WorkError, weights::row_weight};

/// A training row before its texts are encoded.
pub(super) struct TextRow {
    /// A number from 0 to 1. A sample has the rows with the lowest.
    priority: f64,
    /// See [`SparseRow::split`](super::solver::SparseRow::split).
    pub(super) split: f64,
    pub(super) target: f64,
    /// The product of the sample weight and the class weight.
    pub(super) weight: f64,
    /// The encoded features.
    pub(super) dense: Vec<f32>,
    pub(super) texts: Vec<String>,
}

pub(super) fn has_chars(params: &Params) -> bool {
    params.bool("char_ngrams")
}

/// Returns the bytes that the rows of a fit may take.
pub(super) fn budget(params: &Params) -> f64 {
    params.int("max_sample_mib") as f64 * f64::from(1 << 20)
}

/// Returns the approximate bytes of a row in a fit: its texts, its entries and its duals.
pub(super) fn row_bytes(params: &Params, width: usize, classes: usize, text_bytes: f64) -> f64 {
    let entries_per_byte = if has_chars(params) { 2.5 } else { 0.7 };
    256.0 + 12.0 * width as f64 + 4.0 * classes as f64 + text_bytes * (1.0 + 8.0 * entries_per_byte)
}

/// Returns the rows in a random order.
pub(super) fn read(fit: &Fit) -> Result<Vec<TextRow>, WorkError> {
    let [priority_seed, split_seed] = [u64::MAX, u64::MAX - 1].map(|stream| rng::draw(fit.seed, stream));
    let class_weights = fit.class_weights();
    let fixed = row_bytes(fit.params, fit.rows.width(), fit.classes, 0.0);
    let per_byte = row_bytes(fit.params, 0, 0, 1.0) - row_bytes(fit.params, 0, 0, 0.0);
    let bytes_of = |rows: &[TextRow]| {
        let text_bytes: usize = rows.iter().flat_map(|row| &row.texts).map(String::len).sum();
        fixed * rows.len() as f64 + per_byte * text_bytes as f64
    };
    let mut rows = Vec::new();
    let mut bytes = 0.0;
    let mut share = 1.0;
    for chunk in 0..fit.rows.chunks() {
        let first = rows.len();
        let mut indices = Vec::new();
        for part in fit.rows.part_iter(chunk)? {
            let part = part?;
            let weights = fit.rows.weights(&part.rows)?;
            for (at, index) in part.rows.iter().enumerate() {
                let priority = rng::uniform(priority_seed, *index);
                if priority >= share {
                    continue;
                }
                let target = part.y[at];
                indices.push(*index);
                rows.push(TextRow {
                    priority,
                    split: rng::uniform(split_seed, *part.together.get(at).unwrap_or(index)),
                    target,
                    weight: row_weight(weights.as_deref(), at)
                        * class_weights.get(target as usize).unwrap_or(&1.0),
                    dense: part.x.row(at).iter().map(|value| *value as f32).collect(),
                    texts: Vec::new(),
                });
            }
        }
        for (row, texts) in rows[first..].iter_mut().zip(fit.rows.texts(chunk, &indices)?) {
            row.texts = texts;
        }
        bytes += bytes_of(&rows[first..]);
        while bytes > budget(fit.params) {
            share *= 0.95;
            rows.retain(|row| row.priority < share);
            bytes = bytes_of(&rows);
        }
    }
    rows.shared_sort_by(|a, b| a.priority.total_cmp(&b.priority));
    Ok(rows)
}
