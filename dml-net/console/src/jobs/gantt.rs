//! Gantt charts: labeled rows of bars over a common time axis.
//!
//! Horizontal positions are percentages, so that a chart fills any width without scaling its text.

use dml_net_protocol::format::elapsed;
use maud::{Markup, html};

/// The height of a lane of bars, in pixels.
const LANE_HEIGHT: u32 = 18;

/// Minimum width of a bar, as a percentage of the axis.
const MIN_WIDTH: f64 = 0.25;

/// A bar, with times in milliseconds from the start of the axis.
pub(super) struct Bar {
    pub(super) start_ms: u64,
    pub(super) duration_ms: u64,
    /// The lane within its row.
    pub(super) lane: u32,
    pub(super) class: String,
    pub(super) tooltip: String,
}

/// Renders a chart whose axis is `length_ms` long. `tick` labels a position on the axis.
pub(super) fn chart(rows: &[(Markup, Vec<Bar>)], length_ms: u64, tick: impl Fn(u64) -> String) -> Markup {
    let percent = |ms: u64| 100.0 * ms as f64 / length_ms.max(1) as f64;
    let draw = |bar: &Bar| {
        let width = percent(bar.duration_ms).max(MIN_WIDTH);
        let x = percent(bar.start_ms).min(100.0 - width).max(0.0);
        html! {
            rect class=(bar.class) x={ (format!("{x:.2}")) "%" } width={ (format!("{width:.2}")) "%" }
                y=(bar.lane.saturating_mul(LANE_HEIGHT)) height=(LANE_HEIGHT - 2) { title { (bar.tooltip) } }
        }
    };
    html! {
        div.gantt.panel {
            @for (label, bars) in rows {
                @let lanes = bars.iter().map(|bar| u64::from(bar.lane) + 1).max().unwrap_or(1);
                @let busy_ms = bars.iter().fold(0u64, |sum, bar| sum.saturating_add(bar.duration_ms));
                div { (label) }
                svg width="100%" height=(lanes * u64::from(LANE_HEIGHT) - 2) role="img" aria-label={ "Ran for " (elapsed(busy_ms)) } {
                    @for bar in bars { (draw(bar)) }
                }
            }
            div.axis.muted { @for position in [0, length_ms / 2, length_ms] { span { (tick(position)) } } }
        }
    }
}
