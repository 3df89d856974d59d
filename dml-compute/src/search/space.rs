//! Search spaces: grid enumeration, and the mapping between each dimension and the unit interval.

use dml_core::{Dimension, Params, Space, StudySpec, Value};

use super::Suggestion;

/// Index of the coordinate that selects the space. The coordinates of its dimensions follow.
const SPACE_COORDINATE: u64 = 0;

/// Returns the total number of points, or `None` if any dimension is continuous.
pub fn size(spaces: &[Space]) -> Option<u64> {
    spaces.iter().try_fold(0_u64, |sum, space| Some(sum.saturating_add(points(space)?)))
}

/// Returns `true` if every space has a continuous dimension, so that sampled points do not repeat.
pub(super) fn is_continuous(spaces: &[Space]) -> bool {
    spaces.iter().all(|space| points(space).is_none())
}

fn points(space: &Space) -> Option<u64> {
    space.dimensions.values().try_fold(1_u64, |product, dimension| {
        cardinality(dimension).map(|values| product.saturating_mul(values))
    })
}

/// Returns the number of values in a dimension, or `None` if it is continuous.
pub(super) fn cardinality(dimension: &Dimension) -> Option<u64> {
    match dimension {
        Dimension::Values(values) => Some(values.len() as u64),
        Dimension::Int(low, high) | Dimension::LogInt(low, high) => {
            Some(high.saturating_sub(*low).max(0).unsigned_abs().saturating_add(1))
        }
        Dimension::Uniform(..) | Dimension::Log(..) => None,
    }
}

/// Returns the grid point at `index`. The last dimension varies fastest.
pub(super) fn grid_point(spec: &StudySpec, number: u32, index: u64) -> Option<Suggestion> {
    let mut index = index;
    for (space_index, space) in spec.spaces.iter().enumerate() {
        let points = points(space)?;
        if index >= points {
            index -= points;
            continue;
        }
        let mut params = space.fixed.clone();
        for (name, dimension) in space.dimensions.iter().rev() {
            let values = cardinality(dimension)?;
            params.0.insert(name.clone(), value(dimension, index % values));
            index /= values;
        }
        return Some(Suggestion { number, space: space_index as u32, params });
    }
    None
}

fn value(dimension: &Dimension, index: u64) -> Value {
    match dimension {
        Dimension::Values(values) => values[index as usize].clone(),
        Dimension::Int(low, _) | Dimension::LogInt(low, _) => Value::Int(low.saturating_add_unsigned(index)),
        Dimension::Uniform(low, _) | Dimension::Log(low, _) => Value::Float(*low),
    }
}

/// Returns the point with the given coordinates in `[0, 1)`.
pub(super) fn point_at(spec: &StudySpec, number: u32, coordinate: impl Fn(u64) -> f64) -> Suggestion {
    let space_index = bin_index(coordinate(SPACE_COORDINATE), spec.spaces.len() as u64) as usize;
    let space = &spec.spaces[space_index];
    let dimensions = space.dimensions.iter().zip(SPACE_COORDINATE + 1..);
    let tuned = dimensions.map(|((name, dimension), d)| (name.clone(), decode(dimension, coordinate(d))));
    let params = Params(space.fixed.0.clone().into_iter().chain(tuned).collect());
    Suggestion { number, space: space_index as u32, params }
}

/// Returns the index of the equal-width bin of the unit interval that contains `x`.
fn bin_index(x: f64, bins: u64) -> u64 {
    ((x * bins as f64) as u64).min(bins.saturating_sub(1))
}

/// Returns a dimension's bounds, in log space if it is logarithmic. Integer ranges extend by 0.5 at each end.
fn bounds(dimension: &Dimension) -> (f64, f64) {
    match *dimension {
        Dimension::Values(ref values) => (0.0, values.len() as f64),
        Dimension::Uniform(low, high) => (low, high),
        Dimension::Log(low, high) => (libm::log(low), libm::log(high)),
        Dimension::Int(low, high) => (low as f64 - 0.5, high as f64 + 0.5),
        Dimension::LogInt(low, high) => (libm::log(low as f64 - 0.5), libm::log(high as f64 + 0.5)),
    }
}

/// Maps a coordinate in the unit interval to a value.
pub(super) fn decode(dimension: &Dimension, x: f64) -> Value {
    let (from, to) = bounds(dimension);
    let at = from + x.clamp(0.0, 1.0) * (to - from);
    match *dimension {
        Dimension::Values(ref values) => values[bin_index(x, values.len() as u64) as usize].clone(),
        Dimension::Uniform(low, high) => Value::Float(at.clamp(low, high)),
        Dimension::Log(low, high) => Value::Float(libm::exp(at).clamp(low, high)),
        Dimension::Int(low, high) => Value::Int((libm::round(at) as i64).clamp(low, high)),
        Dimension::LogInt(low, high) => Value::Int((libm::round(libm::exp(at)) as i64).clamp(low, high)),
    }
}

/// Maps a value to the unit interval. Returns 0.5 if it is missing or not of this dimension.
pub(super) fn encode(dimension: &Dimension, value: Option<&Value>) -> f64 {
    let (from, to) = bounds(dimension);
    let at = match (dimension, value) {
        (Dimension::Values(values), Some(value)) => {
            values.iter().position(|other| other == value).map(|index| index as f64 + 0.5)
        }
        (Dimension::Uniform(..) | Dimension::Int(..), Some(Value::Float(v))) => Some(*v),
        (Dimension::Uniform(..) | Dimension::Int(..), Some(Value::Int(v))) => Some(*v as f64),
        (Dimension::Log(..) | Dimension::LogInt(..), Some(Value::Float(v))) => Some(libm::log(*v)),
        (Dimension::Log(..) | Dimension::LogInt(..), Some(Value::Int(v))) => Some(libm::log(*v as f64)),
        (_, Some(Value::Bool(_) | Value::Text(_)) | None) => None,
    };
    let width = to - from;
    at.filter(|_| width > 0.0).map_or(0.5, |at| ((at - from) / width).clamp(0.0, 1.0))
}
