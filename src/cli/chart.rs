//! Bars and sparklines drawn with Unicode block characters.

/// Returns a bar that fills `fraction` of `width` characters, rounded to an eighth of a character.
pub(crate) fn bar(fraction: f64, width: usize) -> String {
    const EIGHTHS: [&str; 8] = ["", "▏", "▎", "▍", "▌", "▋", "▊", "▉"];
    let eighths = (fraction.clamp(0.0, 1.0) * (width * 8) as f64).round() as usize;
    "█".repeat(eighths / 8) + EIGHTHS[eighths % 8]
}

/// Returns at most `width` characters whose heights follow `values`, scaled from zero to the largest. Each character is
/// the mean of consecutive values, and only zero has the lowest height.
pub(crate) fn sparkline(values: &[f64], width: usize) -> String {
    const HEIGHTS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    let step = values.len().div_ceil(width.max(1)).max(1);
    let means: Vec<f64> =
        values.chunks(step).map(|chunk| chunk.iter().sum::<f64>() / chunk.len() as f64).collect();
    let largest = means.iter().copied().fold(f64::MIN_POSITIVE, f64::max);
    means.iter().map(|mean| HEIGHTS[((mean / largest * 7.0).ceil() as usize).min(7)]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_have_the_right_length() {
        assert_eq!(bar(0.0, 4), "");
        assert_eq!(bar(1.0, 4), "████");
        assert_eq!(bar(0.5, 4), "██");
        assert_eq!(bar(0.28125, 4), "█▏");
        assert_eq!(bar(7.0, 2), "██");
        assert_eq!(bar(f64::NAN, 2), "");
    }

    #[test]
    fn sparklines_start_at_zero() {
        assert_eq!(sparkline(&[0.0, 0.1, 50.0, 100.0], 10), "▁▂▅█");
        assert_eq!(sparkline(&[0.0, 0.0, 1.0, 3.0, 4.0, 4.0], 3), "▁▅█");
        assert_eq!(sparkline(&[0.0; 3], 3), "▁▁▁");
        assert_eq!(sparkline(&[], 3), "");
    }
}
