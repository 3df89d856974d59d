//! The weighted mean and standard deviation of a stream of values.

/// Moments that are updated one value at a time, so that a mean far from zero loses no precision.
#[derive(Clone, Copy, Default)]
pub(crate) struct WeightedMoments {
    pub(crate) weight: f64,
    pub(crate) mean: f64,
    m2: f64,
}

impl WeightedMoments {
    pub(crate) fn add(&mut self, value: f64, weight: f64) {
        if weight > 0.0 {
            let deviation = value - self.mean;
            self.weight += weight;
            self.mean += deviation * (weight / self.weight);
            self.m2 += weight * deviation * (value - self.mean);
        }
    }

    /// Returns the standard deviation, or NaN if there are no values.
    pub(crate) fn std(&self) -> f64 {
        (self.m2 / self.weight).sqrt()
    }
}
