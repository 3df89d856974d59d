//! Finds single values that are far from all others, such as a bulk order, and the series that cannot be negative.

/// With fewer values other than 0, none is extreme.
const MIN_VALUES: usize = 8;

/// The reference is the value that one in this many exceed, and at least two.
const VALUES_PER_EXTREME: usize = 50;

/// An extreme value is this many times as far from the median as the reference is, and as 0 is.
const TIMES_REFERENCE: f64 = 6.0;
const TIMES_MEDIAN: f64 = 3.0;

/// At most one value in this many is a return.
const VALUES_PER_RETURN: usize = 8;

/// Replaces each extreme value with the reference on its side, and returns their positions. A value that recurs after a
/// season, or lasts for several steps, is not extreme.
pub(super) fn limit(values: &mut [f64], seasons: &[usize]) -> Vec<usize> {
    let present = || values.iter().copied().filter(|value| !value.is_nan());
    let (count, total, largest) = present().fold((0, 0.0, 0.0), |(count, total, largest), value| {
        (count + 1, total + value.abs(), value.abs().max(largest))
    });
    if largest * count as f64 <= 2.0 * total || present().filter(|value| *value != 0.0).count() < MIN_VALUES {
        return Vec::new();
    }
    let mut sorted = Vec::from_iter(present());
    let mut ranked = |rank: usize| *sorted.select_nth_unstable_by(rank, f64::total_cmp).1;
    let median = ranked(count / 2);
    let beyond = (count / VALUES_PER_EXTREME).max(2);
    let [low, high] = [ranked(beyond), ranked(count - 1 - beyond)];
    // A series that is mostly 0 has no spread below it.
    let reach = (high - median).max(median - low);
    if reach == 0.0 && median == 0.0 {
        return Vec::new();
    }
    let bound = (TIMES_REFERENCE * reach).max(TIMES_MEDIAN * median.abs());
    let is_extreme = |at: &usize| {
        let distance = values[*at] - median;
        let is_echo = |other: Option<usize>| {
            other.and_then(|other| values.get(other)).is_some_and(|other| (other - median) / distance > 0.4)
        };
        distance.abs() > bound
            && ![1].iter().chain(seasons).any(|lag| is_echo(at.checked_sub(*lag)) || is_echo(Some(at + lag)))
    };
    let extremes = Vec::from_iter((0..values.len()).filter(is_extreme));
    extremes.iter().for_each(|at| values[*at] = values[*at].clamp(low, high));
    extremes
}

/// Returns `true` if values are amounts: they are not negative, apart from a few single ones such as returns.
pub(super) fn are_amounts(values: &[f64]) -> bool {
    let negative = values.iter().filter(|value| **value < 0.0).count();
    negative == 0
        || negative * VALUES_PER_RETURN <= values.len()
            && values.iter().filter(|value| !value.is_nan()).sum::<f64>() > 0.0
            && !values.windows(3).any(|run| run.iter().all(|value| *value < 0.0))
            && values.windows(2).filter(|run| run.iter().all(|value| *value < 0.0)).count() * 4 <= negative
}
