//! The class weights of gradient boosting, which combine `class_weight`, `class_weight.CLASS` and `scale_pos_weight`.

use dml_core::{Params, Recipe, Task};

use crate::{Fit, WorkError};

/// The maximum ratio between two class weights. Derivatives are quantized relative to the largest one, so with a higher ratio
/// those of the common classes would round to zero.
const MAX_RATIO: f64 = (1 << 24) as f64;

/// Returns the labels of the classes that have a weight of their own, each with that weight.
#[doc(hidden)]
pub fn named_class_weights(params: &Params) -> impl Iterator<Item = (&str, f64)> {
    params.0.keys().filter_map(|name| Some((name.strip_prefix("class_weight.")?, params.float(name))))
}

/// Returns the weight of each class, or nothing if all are 1.
pub(super) fn class_weights(fit: &Fit) -> Result<Vec<f64>, WorkError> {
    if fit.task != Task::Classification {
        return Ok(Vec::new());
    }
    let mut weights = fit.class_weights();
    // The rows of a fold may lack a class that has a weight.
    let mut factors: Vec<_> =
        named_class_weights(fit.params).map(|(label, weight)| (fit.rows.find_class(label), weight)).collect();
    if fit.params.0.contains_key("scale_pos_weight") {
        let label = Recipe::from_params(fit.params).positive;
        let positive = label.map_or(Some(1), |label| fit.rows.find_class(&label));
        factors.push((positive, fit.params.float("scale_pos_weight")));
    }
    for (class, factor) in factors {
        if let Some(weight) = class.and_then(|class| weights.get_mut(class)) {
            *weight *= factor;
        }
    }
    if weights.iter().all(|&weight| weight == 1.0) {
        return Ok(Vec::new());
    }
    let max = weights.iter().copied().fold(0.0, f64::max);
    if max == 0.0 {
        return Err(WorkError::Input("every class has the weight 0; give one a positive weight".into()));
    }
    Ok(weights.into_iter().map(|weight| weight.max(max / MAX_RATIO)).collect())
}
