//! Resizes an image with the results of Pillow's `Image.resize`, on which most image models are trained.
//!
//! The filter is applied to rows and then to columns in fixed-point arithmetic. It widens when the image shrinks,
//! which prevents aliasing. Only the pixels that survive the crop are computed, so a very narrow image does not
//! become a very large one.

use std::{f64::consts::PI, ops::Range};

use dml_net::serving::onnx::Interpolation;

/// The fractional bits of a weight. The other ten hold a pixel, the overshoot of a filter, and the sign.
const PRECISION: u32 = 22;

/// One dimension of a resize that is followed by a crop.
pub(super) struct Axis {
    pub(super) original: usize,
    pub(super) resized: usize,
    /// The resized positions to compute.
    pub(super) kept: Range<usize>,
}

/// The weights of the consecutive original pixels that make up one resized pixel.
struct Kernel {
    start: usize,
    weights: Vec<i32>,
}

/// Returns the kept pixels of an image, in row-major order.
pub(super) fn resample(
    pixels: &[[u8; 3]],
    rows: &Axis,
    columns: &Axis,
    filter: Interpolation,
) -> Vec<[u8; 3]> {
    let horizontal = kernels(columns, filter);
    let vertical = kernels(rows, filter);
    let first_row = vertical.first().map_or(0, |kernel| kernel.start);
    let end_row = vertical.last().map_or(0, |kernel| kernel.start + kernel.weights.len());

    let mut narrowed = Vec::with_capacity((end_row - first_row) * horizontal.len());
    for row in pixels.chunks_exact(columns.original).take(end_row).skip(first_row) {
        narrowed.extend(horizontal.iter().map(|kernel| {
            let mut sums = [0; 3];
            for (pixel, weight) in row[kernel.start..].iter().zip(&kernel.weights) {
                accumulate(&mut sums, pixel, *weight);
            }
            sums.map(round)
        }));
    }

    let mut resized = Vec::with_capacity(vertical.len() * horizontal.len());
    let mut sums = vec![[0; 3]; horizontal.len()];
    for kernel in &vertical {
        sums.fill([0; 3]);
        let sources = narrowed.chunks_exact(horizontal.len()).skip(kernel.start - first_row);
        for (row, weight) in sources.zip(&kernel.weights) {
            accumulate(sums.as_flattened_mut(), row.as_flattened(), *weight);
        }
        resized.extend(sums.iter().map(|sums| sums.map(round)));
    }
    resized
}

#[inline]
fn accumulate(sums: &mut [i32], values: &[u8], weight: i32) {
    for (sum, value) in sums.iter_mut().zip(values) {
        *sum += i32::from(*value) * weight;
    }
}

fn round(sum: i32) -> u8 {
    ((sum + (1 << (PRECISION - 1))) >> PRECISION).clamp(0, 255) as u8
}

fn kernels(axis: &Axis, filter: Interpolation) -> Vec<Kernel> {
    let scale = axis.original as f64 / axis.resized as f64;
    let (radius, function): (f64, fn(f64) -> f64) = match filter {
        Interpolation::Nearest => {
            // Repeated addition rounds as Pillow does, which decides a center on the border of two pixels.
            let centers = std::iter::successors(Some(scale / 2.0), |center| Some(center + scale));
            let nearest = |center: f64| Kernel {
                start: (center as usize).min(axis.original - 1),
                weights: vec![1 << PRECISION],
            };
            return centers.take(axis.kept.end).skip(axis.kept.start).map(nearest).collect();
        }
        Interpolation::Bilinear => (1.0, |x| 1.0 - x),
        Interpolation::Bicubic => (2.0, catmull_rom),
        Interpolation::Lanczos => (3.0, |x| sinc(x) * sinc(x / 3.0)),
    };
    let stretch = scale.max(1.0);
    let kernel = |center: f64| {
        let start = (center - radius * stretch + 0.5).max(0.0) as usize;
        let end = ((center + radius * stretch + 0.5) as usize).min(axis.original);
        let distances = (start..end).map(|source| ((source as f64 + 0.5 - center) / stretch).abs());
        let weights: Vec<f64> = distances.map(|x| if x < radius { function(x) } else { 0.0 }).collect();
        let total: f64 = weights.iter().sum();
        let fixed_point = |weight: &f64| (weight / total * f64::from(1 << PRECISION)).round() as i32;
        Kernel { start, weights: weights.iter().map(fixed_point).collect() }
    };
    axis.kept.clone().map(|position| kernel((position as f64 + 0.5) * scale)).collect()
}

/// The cubic convolution kernel of Keys (1981) with a = -0.5, for a distance below 2.
fn catmull_rom(x: f64) -> f64 {
    if x < 1.0 { (1.5 * x - 2.5) * x * x + 1.0 } else { ((-0.5 * x + 2.5) * x - 4.0) * x + 2.0 }
}

fn sinc(x: f64) -> f64 {
    if x == 0.0 { 1.0 } else { (PI * x).sin() / (PI * x) }
}
