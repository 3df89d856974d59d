//! The limit on the explanations of one request.

use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;

use super::runtime::ModelRuntime;

/// Limits on one request for explanations: rows, contributions, and multiplications. The last amounts to a few seconds
/// of CPU time.
const MAX_ROWS: u64 = 10_000;
const MAX_CONTRIBUTIONS: u64 = 1_000_000;
const MAX_COST: u64 = 1 << 32;

/// Fails unless the model can explain this many rows in one request.
pub(super) fn check(runtime: &dyn ModelRuntime, rows: usize) -> Result<(), Problem> {
    let features = runtime.signature().columns.unwrap_or_default().len();
    let max_rows = max_rows(runtime.cost_of_explanation()?, features);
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
