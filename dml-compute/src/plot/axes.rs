//! Axes with round tick values, and the mapping from data to pixel coordinates.

use super::{
    Frame,
    svg::{Anchor, Svg},
};

/// The value range and tick step of one axis.
#[derive(Debug, Clone, Copy)]
pub(super) struct AxisRange {
    low: f64,
    high: f64,
    step: f64,
}

impl AxisRange {
    /// Returns a range that covers all values and starts and ends on a tick.
    pub(super) fn covering(values: impl Iterator<Item = f64>) -> Self {
        let (low, high) =
            values.fold((f64::INFINITY, f64::NEG_INFINITY), |(low, high), v| (low.min(v), high.max(v)));
        let width = high - low;
        // Fall back to the magnitude if the values are equal or nearly so.
        let width = if width > 1e-9 * high.abs() { width } else { high.abs().max(1.0) };
        let step = round_step(width / 5.0);
        let low = (low / step).floor() * step;
        let high = (high / step).ceil() * step;
        Self { low, high: if high > low { high } else { low + step }, step }
    }

    /// The range from 0 to 1.
    pub(super) const UNIT: Self = Self { low: 0.0, high: 1.0, step: 0.2 };

    fn normalize(&self, value: f64) -> f64 {
        (value - self.low) / (self.high - self.low)
    }

    fn ticks(&self) -> impl Iterator<Item = (f64, String)> {
        let Self { low, high, step } = *self;
        let count = ((high - low) / step).round() as usize;
        (0..=count).map(move |i| {
            // Use multiples of the step rather than offsets from `low`, so that zero is exact.
            let value = ((low / step).round() + i as f64) * step;
            (value, label(value, step))
        })
    }
}

/// Returns the smallest step of 1, 2 or 5 times a power of ten that is at least `min`.
fn round_step(min: f64) -> f64 {
    let power = libm::pow(10.0, libm::floor(libm::log10(min)));
    [1.0, 2.0, 5.0].into_iter().map(|n| n * power).find(|step| *step >= min).unwrap_or(10.0 * power)
}

/// Formats a tick value with as many decimals as the step has.
fn label(value: f64, step: f64) -> String {
    let power = |number: f64| libm::floor(libm::log10(number) + 1e-9);
    if value != 0.0 && !(1e-4..1e6).contains(&value.abs().max(step)) {
        let decimals = (power(value.abs()) - power(step)).max(1.0) as usize;
        return format!("{value:.decimals$e}");
    }
    let decimals = (-power(step)).max(0.0) as usize;
    format!("{value:.decimals$}")
}

/// A panel with an x and a y axis.
#[derive(Debug, Clone, Copy)]
pub(super) struct Axes {
    pub(super) frame: Frame,
    pub(super) x: AxisRange,
    pub(super) y: AxisRange,
}

impl Axes {
    /// Returns the pixel coordinates of a data point.
    pub(super) fn project(&self, x: f64, y: f64) -> [f64; 2] {
        let Frame { x: left, y: top, width, height } = self.frame;
        [left + self.x.normalize(x) * width, top + (1.0 - self.y.normalize(y)) * height]
    }

    /// Returns the endpoints of the line y = x, or `None` if it does not cross the panel.
    pub(super) fn diagonal(&self) -> Option<[[f64; 2]; 2]> {
        let low = self.x.low.max(self.y.low);
        let high = self.x.high.min(self.y.high);
        (low < high).then(|| [self.project(low, low), self.project(high, high)])
    }

    /// Returns the endpoints of the line y = 0.
    pub(super) fn zero_line(&self) -> [[f64; 2]; 2] {
        [self.project(self.x.low, 0.0), self.project(self.x.high, 0.0)]
    }

    /// Draws the heading, grid, ticks, border and axis labels.
    pub(super) fn draw(&self, svg: &mut Svg, heading: &str, x: &str, y: &str) {
        self.draw_with_ticks(svg, self.x.ticks().collect(), [heading, x, y]);
    }

    /// Like [`Self::draw`], with the given values and labels on the x axis.
    pub(super) fn draw_with_ticks(
        &self,
        svg: &mut Svg,
        ticks: Vec<(f64, String)>,
        [heading, x, y]: [&str; 3],
    ) {
        let Frame { x: left, y: top, width, height } = self.frame;
        svg.text(left, top - 12.0, Anchor::Start, "head", heading);
        for (value, label) in ticks {
            let [at, _] = self.project(value, self.y.low);
            svg.line("grid", [at, top], [at, top + height]);
            svg.text(at, top + height + 16.0, Anchor::Middle, "faint", &label);
        }
        for (value, label) in self.y.ticks() {
            let [_, at] = self.project(self.x.low, value);
            svg.line("grid", [left, at], [left + width, at]);
            svg.text(left - 6.0, at + 4.0, Anchor::End, "faint", &label);
        }
        svg.rect("frame", [left, top], [width, height], 1.0);
        svg.text(left + width / 2.0, top + height + 36.0, Anchor::Middle, "", x);
        svg.vertical_text(left - 60.0, top + height / 2.0, "", y);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_round_and_cover_all_values() {
        let ticks = |values: &[f64]| {
            AxisRange::covering(values.iter().copied()).ticks().map(|(_, label)| label).collect::<Vec<_>>()
        };
        assert_eq!(ticks(&[-0.3, 1.1]), ["-0.5", "0.0", "0.5", "1.0", "1.5"]);
        assert_eq!(ticks(&[21_000.0, 183_000.0]), ["0", "50000", "100000", "150000", "200000"]);
        assert_eq!(ticks(&[1e6, 1.2e6]), ["1.00e6", "1.05e6", "1.10e6", "1.15e6", "1.20e6"]);
        assert_eq!(ticks(&[7.0]), ["6", "8"]);
        assert_eq!(ticks(&[0.0]), ["0.0", "0.2"]);
        assert_eq!(AxisRange::UNIT.ticks().last(), Some((1.0, "1.0".to_string())));
    }
}
