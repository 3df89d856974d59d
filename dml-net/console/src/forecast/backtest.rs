//! The backtest of a forecaster: its bias, its worst series and its error by step.

use dml_compute::forecast::Backtest;
use maud::{Markup, html};

use super::{
    Results,
    numbers::{Amounts, short_time},
};
use crate::format;

impl Results<'_> {
    pub(crate) fn backtest_tab(self) -> Markup {
        let Some(backtest) = &self.summary.backtest else {
            return html! { h2 { "Backtest" } p { "The history is too short for a backtest, so the error is unknown and there are no intervals." } };
        };
        let path = format!("v1/{}/backtest", self.path());
        html! {
            h2 { "Backtest" }
            p { "The end of the history was held back and forecast. The forecasts were compared with "
                (format::counted(backtest.metrics.rows, "actual value")) " from " (short_time(self.summary, &backtest.from)) " on. "
                (self.describe_bias(backtest)) }
            // A forecaster of recipe 4 has only the overall scores.
            @if !backtest.by_step.is_empty() {
                div.actions {
                    @if format::fits_worksheet(backtest.metrics.rows) {
                        a.button.secondary href={ (path) "?format=xlsx" } download=(self.file_name("backtest.xlsx")) { "Download backtest" }
                    }
                    a.button.secondary href={ (path) "?escape=formulas" } download=(self.file_name("backtest.csv")) { "Download backtest as CSV" }
                }
                p.muted { "The error is the mean distance from the actual value. The bias is the mean of forecast minus actual value." }
                @if !self.summary.series.is_empty() { (self.worst_series(backtest)) }
                (self.errors_by_step(backtest))
            }
        }
    }

    fn describe_bias(self, backtest: &Backtest) -> Markup {
        let period = self.summary.period.as_deref().unwrap_or("step");
        html! {
            @if let Some(bias) = backtest.bias {
                strong { "Bias: " } "on average, a forecast for one " (period) " was " (Amounts::of([bias].into_iter()).text(bias.abs()))
                @if bias < 0.0 { " too low. " } @else { " too high. " }
            }
            @if let Some(ratio) = backtest.total_ratio { "The forecasts added up to " (format::percent(ratio)) " of the actual total." }
        }
    }

    fn worst_series(self, backtest: &Backtest) -> Markup {
        let amounts = Amounts::of(backtest.worst.iter().map(|series| series.mae));
        html! {
            h2 { "Worst series" }
            div.wide tabindex="0" { table #worst {
                thead { tr {
                    th { (self.summary.series.join(", ")) } th.number { "Error" } th.number { "Bias" }
                    th.number { abbr title="The error, divided by the series' usual change from one season to the next" { "MASE" } }
                } }
                tbody {
                    @for series in &backtest.worst {
                        tr {
                            th scope="row" { (self.series_link(&series.name)) }
                            td.number { (amounts.text(series.mae)) }
                            td.number { (amounts.signed(series.bias)) }
                            td.number { @if let Some(mase) = series.mase { (format!("{mase:.2}")) } }
                        }
                    }
                }
            } }
        }
    }

    fn errors_by_step(self, backtest: &Backtest) -> Markup {
        let errors = backtest.by_step.iter().map(|step| step.mae);
        let amounts = Amounts::of(errors.clone());
        let largest = errors.fold(f64::MIN_POSITIVE, f64::max);
        html! {
            h2 { "Error by step" }
            div.wide.tall tabindex="0" { table #by-step.importance {
                thead { tr { th.number { "Step" } th.number { "Bias" } th.number { "Error" } td {} } }
                tbody {
                    @for step in &backtest.by_step {
                        tr {
                            th.number scope="row" { (step.step) }
                            td.number { (amounts.signed(step.bias)) }
                            td.number { (amounts.text(step.mae)) }
                            td { (format::bar(step.mae / largest)) }
                        }
                    }
                }
            } }
        }
    }
}
