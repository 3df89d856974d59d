//! Later tables: the rows that they are scored on, and the periods that they complete.

use arrow_array::RecordBatch;
use dml_core::{Recipe, recipe::Aggregate};

use super::*;
use crate::model::actuals::TableErrors;

fn read(model: &TrainedModel, rows: &str) -> RecordBatch {
    let csv = format!("store,t,y\n{rows}");
    model.model().reader(ReadOptions::default()).read_batch(csv.as_bytes(), 1 << 20).unwrap().0
}

/// Returns two orders a day in each of two stores, for some days since 2024-01-01.
fn orders(days: std::ops::Range<i64>) -> String {
    let line =
        |day: i64, order: i64| format!("s{},{},{}\n", order % 2, format_date(MONDAY + day), 1 + day % 3);
    days.flat_map(|day| (0..4).map(move |order| line(day, order))).collect()
}

/// Trains on the orders of 2024.
fn monthly_sums() -> TrainedModel {
    let mut options = ForecastOptions::new(6).series(["store"]);
    options.aggregate = Some(Aggregate::Sum);
    options.frequency = Some(Frequency::Monthly);
    train(&format!("store,t,y\n{}", orders(0..366)), options)
}

fn errors(model: &TrainedModel, rows: &str) -> TableErrors {
    model.predictor().errors_on_actuals(&mut [Ok(read(model, rows))].into_iter(), "y").unwrap()
}

fn rows_by_step(errors: &TableErrors) -> Vec<(u32, u64)> {
    errors.steps.iter().map(|step| (step.step, step.rows)).collect()
}

#[test]
fn a_grouped_table_is_complete_but_the_orders_of_a_first_day_are_not() {
    let model = monthly_sums();
    let january = "s0,2025-01-01,120\ns1,2025-01-01,130\n";
    let grouped = format!("{january}s0,2025-02-01,110\ns1,2025-02-01,115\n");
    assert_eq!(rows_by_step(&errors(&model, &grouped)), [(1, 2), (2, 2)]);
    assert!(errors(&model, january).steps.is_empty());
    assert_eq!(rows_by_step(&errors(&model, &format!("{grouped}s1,2025-02-01,3\n"))), [(1, 2)]);
    assert_eq!(rows_by_step(&errors(&model, &orders(366..398))), [(1, 4 * 31)]);
}

#[test]
fn an_early_stray_date_among_actual_values_is_named() {
    // The orders are those of April.
    let found = errors(&monthly_sums(), &(orders(456..486) + "s0,2025-01-20,-1\n"));
    assert_eq!(rows_by_step(&found), [(4, 4 * 30)]);
    let [note] = &found.notes[..] else { panic!("{found:?}") };
    assert!(note.warning && note.code == "early-dates" && note.message.contains("2025-01-20"), "{note:?}");
}

/// Returns a forecaster in the file format of recipe 4, which ends before the adjustments.
fn as_recipe_4(model: &TrainedModel) -> TrainedModel {
    let mut model = model.model().clone();
    let (_, adjustments) = postcard::take_from_bytes::<Stored>(&model.learner).unwrap();
    model.learner.truncate(model.learner.len() - adjustments.len());
    model.params = Recipe { version: 4, ..Recipe::from_params(&model.params) }.apply(&model.params);
    TrainedModel::from_bytes(&model.to_bytes()).unwrap()
}

#[test]
fn recipe_4_evaluates_each_row_on_its_own() {
    let mut options = by_store();
    options.gaps = Some(Gaps::Zero);
    let history = String::from_iter((1..=20).map(|t| format!("a,{t},{}\nb,{t},{}\n", 5 + t % 2, 9 + t % 3)));
    let model = as_recipe_4(&train(&format!("store,t,y\n{history}"), options));
    let forecasts = values(&model, None);
    let check = |rows: &str, expected: &[(usize, f64)]| {
        let report = model.predictor().evaluate([Ok(read(&model, rows))]).unwrap();
        let sum: f64 = expected.iter().map(|(at, actual)| (forecasts[*at] - actual).abs()).sum();
        assert_eq!(report.rows, expected.len() as u64, "{rows}");
        assert!((report.score(Metric::Mae).unwrap() - sum / expected.len() as f64).abs() < 1e-9, "{rows}");
    };
    // A duplicate is a value of its own, and the gaps stay zeros.
    check("a,21,4\na,21,8\nb,22,7\n", &[(0, 4.0), (0, 8.0), (1, 0.0), (7, 0.0), (8, 7.0)]);
    // A row without a time removes the zeros of its own series.
    check("a,21,4\na,,8\nb,22,7\n", &[(0, 4.0), (7, 0.0), (8, 7.0)]);
    // A distant time extends the steps that the table covers.
    let zeros = Vec::from_iter((0..14).map(|at| (at, 0.0)));
    check(&format!("{history}a,500,1\n"), &zeros);
}
