//! The query parameters `explain`, `threshold` and `positive` of online prediction, and the limits on explanations.

use dml_compute::{Model, model::OutputOptions};
use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;

use crate::{api::table_query::TableQuery, services::cache::LoadedModel};

/// Limits on one request for explanations: rows, contributions, and multiplications. The last amounts to a few seconds
/// of CPU time.
const MAX_ROWS: u64 = 10_000;
const MAX_CONTRIBUTIONS: u64 = 1_000_000;
const MAX_COST: u64 = 1 << 32;

/// Parses the parameters, and checks them against the model.
pub(crate) fn parse(query: &TableQuery, model: &Model) -> Result<OutputOptions, Problem> {
    let bad_query = |detail: &str| Problem::of(ErrorCode::BadQuery, detail);
    let mut options = OutputOptions::default();
    options.explain = match query.get("explain")? {
        None | Some("false") => false,
        Some("true") => true,
        Some(_) => return Err(bad_query("the parameter 'explain' must be true or false")),
    };
    let positive = query.get("positive")?;
    match query.get("threshold")? {
        Some(text) => {
            let probability = text.parse().ok().filter(|probability| (0.0..=1.0).contains(probability));
            let probability = probability
                .ok_or_else(|| bad_query("the parameter 'threshold' must be a number from 0 to 1"))?;
            let threshold = model.decision_threshold(probability, positive);
            options.threshold =
                Some(threshold.map_err(|error| Problem::of(ErrorCode::BadThreshold, error.to_string()))?);
        }
        None if positive.is_some() => {
            return Err(bad_query(
                "the parameter 'positive' names the class of a threshold: add 'threshold'",
            ));
        }
        None => {}
    }
    Ok(options)
}

/// Fails unless the model can explain this many rows in one request.
pub(crate) fn check_explanation(predictor: &LoadedModel, rows: usize) -> Result<(), Problem> {
    let max_rows = max_rows(predictor.explanation_cost()?, predictor.model().features.len());
    if rows as u64 <= max_rows {
        return Ok(());
    }
    let detail = format!(
        "the request has {rows} rows, but this model explains at most {max_rows} per request: send fewer rows, or use \
         `dml predict --explain`"
    );
    Err(Problem::of(ErrorCode::ExplanationTooLarge, detail))
}

fn max_rows(row_cost: u64, features: usize) -> u64 {
    let by_size = MAX_CONTRIBUTIONS / features.max(1) as u64;
    (MAX_COST / row_cost.max(1)).min(by_size).clamp(1, MAX_ROWS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tightest_limit_applies_but_one_row_is_always_allowed() {
        assert_eq!(max_rows(0, 10), MAX_ROWS);
        assert_eq!(max_rows(10, 1_000), 1_000);
        assert_eq!(max_rows(MAX_COST / 50, 10), 50);
        assert_eq!(max_rows(u64::MAX, 10), 1);
    }
}
