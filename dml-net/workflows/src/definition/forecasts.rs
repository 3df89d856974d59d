//! The check that a `predict` step without a dataset may have a forecaster.

use super::{document::Document, step::ParsedStep};
use crate::{
    Step,
    models::{Predict, Train, Tune},
};

/// Reports each `predict` step without a dataset whose model comes from a step that cannot train a forecaster.
pub(super) fn check(document: &mut Document, steps: &[ParsedStep]) {
    for step in steps.iter().filter(|step| step.definition.kind == Predict::NAME) {
        let (arguments, path) = &step.arguments;
        if arguments.get("dataset").is_none()
            && let Some(name) = arguments["model"].as_str().and_then(source_step)
            && steps.iter().any(|source| source.definition.name == name && trains_no_forecaster(source))
        {
            document.error(path, format!("missing field `dataset`: the step '{name}' trains no forecaster"));
        }
    }
}

/// Returns `STEP` of `${STEP.model}` or `${STEP.training}`. For any other expression, the result is not a step's name.
fn source_step(model: &str) -> Option<&str> {
    let expression = model.strip_prefix("${")?.strip_suffix('}')?.trim();
    expression.strip_suffix(".model").or_else(|| expression.strip_suffix(".training"))
}

fn trains_no_forecaster(step: &ParsedStep) -> bool {
    let kind = step.definition.kind.as_str();
    let has = |argument: &str| step.definition.arguments.get(argument).is_some();
    // `like` may name a forecaster.
    kind == Tune::NAME || (kind == Train::NAME && !has("horizon") && !has("like"))
}

#[cfg(test)]
mod tests {
    fn errors(fit: &str, predict: &str) -> Vec<String> {
        let source = format!("name = 'w'\nsteps.fit.{fit}\nsteps.ahead.predict = {{ {predict} }}");
        crate::definition::check(&source).errors.into_iter().map(|error| error.message).collect()
    }

    #[test]
    fn predict_needs_a_dataset_if_its_model_cannot_be_a_forecaster() {
        let regression = "train = { dataset = 'd', target = 'y' }";
        let fitted = "model = '${fit.model}'";
        for fit in [regression, "tune = { dataset = 'd', target = 'y' }"] {
            assert_eq!(errors(fit, fitted), ["missing field `dataset`: the step 'fit' trains no forecaster"]);
        }
        for (fit, predict) in [
            (regression, "model = '${fit.model}', dataset = 'd'"),
            (regression, "model = 'road@champion'"),
            ("train = { dataset = 'd', target = 'y', time = 't', horizon = 7 }", fitted),
            ("train = { dataset = 'd', like = 'road' }", fitted),
        ] {
            assert_eq!(errors(fit, predict), Vec::<String>::new(), "{fit}, {predict}");
        }
    }
}
