//! Nearest neighbor search (Cover and Hart 1967, "Nearest neighbor pattern classification"), shared by
//! [`knn_classifier`](super::knn_classifier) and [`knn_regressor`](super::knn_regressor).
//!
//! The search is brute force, so prediction time is proportional to the number of training rows. Ties go to
//! the row that comes first in the table.

use dml_core::Plan;
use ndarray::Array2;
use rayon::prelude::*;
use serde::{Deserialize, Serialize};

use crate::{
    Domain, Fit, FitMemory, FitSize, Param, Shape, SizeError, TrainingSize, WorkError,
    interface::{memory::GROWTH, onnx},
};

/// Maximum number of feature values that a model stores (32 MiB).
pub const MAX_CELLS: usize = 1 << 22;

/// The name for both algorithms in error messages.
const FAMILY: &str = "a nearest neighbors model";

/// Number of queries compared with a tile of training rows while it is in the CPU cache.
const QUERY_BATCH: usize = 16;

/// Number of feature values per tile.
const TILE_CELLS: usize = 2048;

/// Number of partial sums per distance.
const LANES: usize = 4;

/// The training rows of a k-nearest neighbors model.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "RawNeighbors")]
pub struct Neighbors {
    /// Number of neighbors used for a prediction (k).
    pub neighbors: u32,
    /// If true, neighbors are weighted by inverse distance.
    pub by_distance: bool,
    /// Number of features per row.
    pub width: usize,
    /// Feature values in row-major order.
    pub x: Vec<f64>,
    /// The target value or class index of each row.
    pub y: Vec<f64>,
}

/// The deserialized fields, before validation.
#[derive(Deserialize)]
struct RawNeighbors {
    neighbors: u32,
    by_distance: bool,
    width: usize,
    #[serde(deserialize_with = "crate::interface::memory::exact::vec")]
    x: Vec<f64>,
    #[serde(deserialize_with = "crate::interface::memory::exact::vec")]
    y: Vec<f64>,
}

impl TryFrom<RawNeighbors> for Neighbors {
    type Error = &'static str;

    fn try_from(parts: RawNeighbors) -> Result<Self, Self::Error> {
        let RawNeighbors { neighbors, by_distance, width, x, y } = parts;
        let is_valid = width.checked_mul(y.len()) == Some(x.len());
        if is_valid {
            Ok(Self { neighbors, by_distance, width, x, y })
        } else {
            Err("its feature values do not match its row count and width")
        }
    }
}

/// Returns the hyperparameters shared by both algorithms.
pub fn params() -> Vec<Param> {
    vec![
        Param {
            name: "n_neighbors",
            about: "Number of neighbors used for each prediction.",
            domain: Domain::Int { default: 5, min: 1, max: 10_000 },
        },
        Param {
            name: "weights",
            about: "Neighbor weighting: uniform weights all equally; distance weights by inverse distance.",
            domain: Domain::Choice { default: "uniform", choices: &["uniform", "distance"] },
        },
    ]
}

/// Plans a single round of work units that only read rows.
pub fn plan(shape: &Shape) -> Plan {
    Plan::over_chunks(1, shape.rows, shape.chunks, (1 << 22) / shape.columns.max(1) as u64)
}

/// Estimates the memory of a fit.
pub(crate) fn memory(size: &FitSize) -> FitMemory {
    let stored = |rows: f64| (rows * size.width as f64).min(MAX_CELLS as f64) + rows.min(MAX_CELLS as f64);
    let model = stored(size.shape.rows as f64);
    let partial = stored(size.rows_in(size.unit_chunks()));
    // The partial results of a table that is too large are decoded before their sum is checked.
    let partials =
        (f64::from(size.plan.units) * partial).min(size.shape.rows as f64 * (size.width + 1) as f64);
    // The engine's copies of the model cover the concatenation, and the rows that a unit serializes.
    FitMemory::from_values(
        size.part_values() + (GROWTH * partial).max(2.0 * partials) - model.min(partial),
        model,
    )
}

/// Rejects a training set of more than [`MAX_CELLS`] feature values.
pub(crate) fn check_size(kind: &'static str, size: &TrainingSize) -> Result<(), SizeError> {
    let max_rows = (MAX_CELLS / size.width.max(1)) as u64;
    if size.rows > max_rows { Err(SizeError::Rows { kind, size: *size, max_rows }) } else { Ok(()) }
}

/// Returns the work to compare a query with all training rows. Ranking a row costs about as much as
/// [`LANES`] features.
pub(super) fn prediction_cost(rows: u64, width: usize) -> u64 {
    rows.saturating_mul((width + LANES) as u64)
}

/// Collects a work unit's rows.
pub fn unit(fit: &Fit, index: u32) -> Result<Neighbors, WorkError> {
    let chunks = fit.plan.unit_range(index, fit.rows.chunks());
    let width = fit.rows.width();
    let rows = fit.rows.max_rows(chunks.clone()).unwrap_or(0).min((MAX_CELLS / width.max(1)) as u64) as usize;
    let mut all = Neighbors {
        neighbors: fit.params.int("n_neighbors") as u32,
        by_distance: fit.params.text("weights") == "distance",
        width,
        x: Vec::with_capacity(rows * width),
        y: Vec::with_capacity(rows),
    };
    for chunk in chunks {
        fit.rows.parts(chunk, &mut |part| {
            let (cells, y) = part.cells();
            check_size(FAMILY, &TrainingSize::of(fit, (all.y.len() + y.len()) as u64))
                .map_err(SizeError::into_work_error)?;
            all.x.extend(cells);
            all.y.extend(y);
            Ok(())
        })?;
    }
    Ok(all)
}

/// Concatenates the rows of all work units.
pub fn reduce(partials: Vec<Neighbors>) -> Result<Neighbors, WorkError> {
    let no_rows = || WorkError::Input("there are no rows to train on".into());
    let rows: usize = partials.iter().map(|part| part.y.len()).sum();
    let mut parts = partials.into_iter();
    let mut all = parts.next().filter(|_| rows > 0).ok_or_else(no_rows)?;
    check_size(FAMILY, &TrainingSize { rows: rows as u64, width: all.width, one_hot_width: 0, classes: 0 })
        .map_err(SizeError::into_work_error)?;
    all.x.reserve_exact(rows * all.width - all.x.len());
    all.y.reserve_exact(rows - all.y.len());
    for part in parts {
        all.x.extend(part.x);
        all.y.extend(part.y);
    }
    Ok(all)
}

impl Neighbors {
    /// For each row of `x`, applies `aggregate` to the `(target, weight)` pairs of its neighbors, nearest
    /// first. Weights are positive. Returns an empty vector if `x` has the wrong number of features.
    pub fn query<T: Send>(&self, x: &Array2<f64>, aggregate: impl Fn(&[(f64, f64)]) -> T + Sync) -> Vec<T> {
        if x.ncols() != self.width {
            return Vec::new();
        }
        let x = x.as_standard_layout();
        let cells = x.as_slice().unwrap_or_default();
        let width = self.width;
        let rows = x.nrows();
        let groups = (0..rows).into_par_iter().step_by(QUERY_BATCH).map(|start| {
            let group: Vec<usize> = (start..rows.min(start + QUERY_BATCH)).collect();
            let queries = group.iter().map(|i| &cells[i * width..(i + 1) * width]).collect::<Vec<_>>();
            self.nearest(&queries).iter().map(|found| aggregate(&self.weighted(found))).collect::<Vec<T>>()
        });
        groups.collect::<Vec<Vec<T>>>().into_iter().flatten().collect()
    }

    /// Adds ONNX nodes that compute the neighbors' row indices and weights.
    pub fn onnx(&self, graph: &mut onnx::Graph, x: onnx::Value) -> (onnx::Value, onnx::Value) {
        let count = (self.neighbors as usize).min(self.y.len());
        let (distances, rows) = graph.nearest(x, &self.x, self.width, LANES, count);
        (rows, graph.neighbor_weights(distances, count, self.by_distance))
    }

    /// Returns the squared distances and row indices of each query's neighbors, nearest first.
    fn nearest(&self, queries: &[&[f64]]) -> Vec<Vec<(f64, usize)>> {
        let k = (self.neighbors as usize).min(self.y.len());
        let mut found = vec![Vec::with_capacity(k + 1); queries.len()];
        let tile_rows = (TILE_CELLS / self.width.max(1)).max(1);
        for start in (0..self.y.len()).step_by(tile_rows) {
            let end = self.y.len().min(start + tile_rows);
            for (found, query) in found.iter_mut().zip(queries) {
                for row in start..end {
                    let distance = distance(query, &self.x[row * self.width..(row + 1) * self.width]);
                    let full = found.len() == k;
                    if full && found.last().is_some_and(|(farthest, _)| distance >= *farthest) {
                        continue;
                    }
                    let position = found.partition_point(|(other, _)| *other <= distance);
                    found.insert(position, (distance, row));
                    found.truncate(k);
                }
            }
        }
        found
    }

    /// Returns each neighbor's target and weight. With distance weighting, exact matches exclude all other
    /// neighbors.
    fn weighted(&self, found: &[(f64, usize)]) -> Vec<(f64, f64)> {
        let exact_matches = found.iter().take_while(|(distance, _)| *distance == 0.0).count();
        let (found, equal) = if self.by_distance && exact_matches > 0 {
            (&found[..exact_matches], true)
        } else {
            (found, !self.by_distance)
        };
        let weight = |distance: f64| if equal { 1.0 } else { 1.0 / distance.sqrt() };
        found.iter().map(|(distance, row)| (self.y[*row], weight(*distance))).collect()
    }
}

/// Returns the squared Euclidean distance, kept finite for extreme inputs.
fn distance(a: &[f64], b: &[f64]) -> f64 {
    let a = a.chunks_exact(LANES);
    let b = b.chunks_exact(LANES);
    let square = |a: &f64, b: &f64| (a - b) * (a - b);
    let tail: f64 = a.remainder().iter().zip(b.remainder()).map(|(a, b)| square(a, b)).sum();
    let mut lanes = [0.0; LANES];
    for (a, b) in a.zip(b) {
        for lane in 0..LANES {
            lanes[lane] += square(&a[lane], &b[lane]);
        }
    }
    ((lanes[0] + lanes[1]) + (lanes[2] + lanes[3]) + tail).min(f64::MAX)
}
