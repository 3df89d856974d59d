//! Sampling rates that keep enough rows of rare classes.

/// A class is rare if it has less than an equal share of the rows, divided by this. Of two classes, that is an eighth.
const RARITY: f64 = 4.0;

/// Returns the factor by which each class is too small not to be rare. It is 1 for the other classes.
fn shortfalls(class_rows: &[f64]) -> impl Iterator<Item = f64> {
    let least = class_rows.iter().sum::<f64>() / (RARITY * class_rows.len() as f64);
    class_rows.iter().map(move |rows| if *rows > 0.0 { (least / rows).max(1.0) } else { 1.0 })
}

/// Returns for each class whether it is rare, given the rows of each.
pub(crate) fn rare_classes(class_rows: &[f64]) -> Vec<bool> {
    shortfalls(class_rows).map(|shortfall| shortfall > 1.0).collect()
}

/// Returns the probability of sampling a row of each class: `fraction`, or as much more as keeps a class from being rare in
/// the sample. The sample thereby grows by at most a quarter.
pub(crate) fn class_rates(fraction: f64, class_rows: &[f64]) -> Vec<f64> {
    shortfalls(class_rows).map(|shortfall| (fraction * shortfall).min(1.0)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rare_classes_get_a_higher_rate() {
        assert_eq!(class_rates(0.125, &[700.0, 100.0]), [0.125, 0.125]);
        assert_eq!(class_rates(0.125, &[775.0, 25.0]), [0.125, 0.5]);
        assert_eq!(class_rates(0.125, &[799.0, 1.0]), [0.125, 1.0]);
        assert_eq!(rare_classes(&[799.0, 1.0, 0.0]), [false, true, false]);
    }
}
