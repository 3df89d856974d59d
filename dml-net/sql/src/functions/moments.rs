//! Numeric aggregates: variance, shape, correlation, regression, products and counts of conditions.
//!
//! Central moments are merged pairwise, which for a single new row is Welford's (1962) method.

use rusqlite::{Connection, functions::Context, types::Value};

use super::{
    Outcome,
    arguments::{float, has_null},
    fold::{Finish, Fold, Merge, Summary},
    math::{finite, number},
    memory::Budget,
};

const DISPERSIONS: [(&str, Finish<Moments>); 6] = [
    ("stddev", |x| real(libm::sqrt(x.sample_variance()))),
    ("stddev_samp", |x| real(libm::sqrt(x.sample_variance()))),
    ("stddev_pop", |x| real(libm::sqrt(x.squares / x.count))),
    ("variance", |x| real(x.sample_variance())),
    ("var_samp", |x| real(x.sample_variance())),
    ("var_pop", |x| real(x.squares / x.count)),
];

const SHAPES: [(&str, Finish<Shape>); 2] = [("skewness", Shape::skewness), ("kurtosis", Shape::kurtosis)];

const RELATIONS: [(&str, Finish<Pairs>); 6] = [
    ("corr", |pairs| real(pairs.correlation())),
    ("covar_pop", |pairs| real(pairs.products / pairs.x.count)),
    ("covar_samp", |pairs| real(pairs.products / (pairs.x.count - 1.0))),
    ("regr_slope", |pairs| real(pairs.slope())),
    ("regr_intercept", |pairs| real(pairs.y.mean - pairs.slope() * pairs.x.mean)),
    ("regr_r2", Pairs::r_squared),
];

const CONDITIONS: [(&str, Merge<i64>); 4] = [
    ("count_if", |a, b| a + b),
    ("countif", |a, b| a + b),
    ("bool_and", |a, b| a & b),
    ("bool_or", |a, b| a | b),
];

pub(super) fn register(connection: &Connection, budget: &Budget) -> rusqlite::Result<()> {
    for (name, finish) in DISPERSIONS {
        Fold { name, read: Moments::read, merge: Moments::merge, finish, budget: budget.clone() }
            .register(connection, 1)?;
    }
    for (name, finish) in SHAPES {
        Fold { name, read: Shape::read, merge: Shape::merge, finish, budget: budget.clone() }
            .register(connection, 1)?;
    }
    for (name, finish) in RELATIONS {
        Fold { name, read: Pairs::read, merge: Pairs::merge, finish, budget: budget.clone() }
            .register(connection, 2)?;
    }
    for (name, merge) in CONDITIONS {
        let finish: Finish<i64> = |total| Value::Integer(*total);
        Fold { name, read: read_condition, merge, finish, budget: budget.clone() }.register(connection, 1)?;
    }
    let product = Fold::<f64> {
        name: "product",
        read: read_number,
        merge: |a, b| a * b,
        finish: |product| real(*product),
        budget: budget.clone(),
    };
    product.register(connection, 1)
}

impl Summary for i64 {}
impl Summary for f64 {}
impl Summary for Moments {}
impl Summary for Shape {}
impl Summary for Pairs {}

/// Returns null for an undefined result, such as the division by zero in the sample variance of one row.
fn real(value: f64) -> Value {
    finite(Some(value)).into()
}

fn read_number(call: &Context<'_>) -> Outcome<Option<f64>> {
    if has_null(call) { Ok(None) } else { float(call, 0).map(Some) }
}

fn read_condition(call: &Context<'_>) -> Outcome<Option<i64>> {
    Ok(read_number(call)?.map(|value| i64::from(value != 0.0)))
}

#[derive(Clone)]
struct Moments {
    count: f64,
    mean: f64,
    /// The sum of the squared deviations from the mean.
    squares: f64,
}

impl Moments {
    fn of(value: f64) -> Self {
        Self { count: 1.0, mean: value, squares: 0.0 }
    }

    fn read(call: &Context<'_>) -> Outcome<Option<Self>> {
        Ok(number(call, 0).map(Self::of))
    }

    fn merge(&self, later: &Self) -> Self {
        let count = self.count + later.count;
        let deviation = later.count * (later.mean - self.mean);
        let mean = self.mean + deviation / count;
        Self { count, mean, squares: self.squares + later.squares + deviation * (later.mean - mean) }
    }

    fn sample_variance(&self) -> f64 {
        self.squares / (self.count - 1.0)
    }
}

/// The sums of the deviations from the mean, up to their fourth powers.
#[derive(Clone)]
struct Shape {
    moments: Moments,
    cubes: f64,
    fourths: f64,
}

impl Shape {
    fn read(call: &Context<'_>) -> Outcome<Option<Self>> {
        Ok(read_number(call)?.map(|value| Self { moments: Moments::of(value), cubes: 0.0, fourths: 0.0 }))
    }

    fn merge(&self, later: &Self) -> Self {
        let mut total = Self { moments: self.moments.merge(&later.moments), cubes: 0.0, fourths: 0.0 };
        for part in [self, later] {
            // The binomial theorem moves the sums of each part to the common mean.
            let Moments { count, mean, squares } = part.moments;
            let shift = mean - total.moments.mean;
            let shifts = count * shift * shift;
            total.cubes += part.cubes + shift * (3.0 * squares + shifts);
            total.fourths += part.fourths + shift * (4.0 * part.cubes + shift * (6.0 * squares + shifts));
        }
        total
    }

    fn skewness(&self) -> Value {
        let n = self.moments.count;
        real(n * self.cubes / ((n - 1.0) * (n - 2.0) * libm::pow(self.moments.sample_variance(), 1.5)))
    }

    fn kurtosis(&self) -> Value {
        let Moments { count: n, squares, .. } = self.moments;
        let ratio = n * self.fourths / (squares * squares);
        real((n - 1.0) * ((n + 1.0) * ratio - 3.0 * (n - 1.0)) / ((n - 2.0) * (n - 3.0)))
    }
}

#[derive(Clone)]
struct Pairs {
    y: Moments,
    x: Moments,
    /// The sum of the products of the deviations from both means.
    products: f64,
}

impl Pairs {
    fn read(call: &Context<'_>) -> Outcome<Option<Self>> {
        let Some(y) = read_number(call)? else { return Ok(None) };
        Ok(Some(Self { y: Moments::of(y), x: Moments::of(float(call, 1)?), products: 0.0 }))
    }

    fn merge(&self, later: &Self) -> Self {
        let y = self.y.merge(&later.y);
        let between = later.x.count * (later.x.mean - self.x.mean) * (later.y.mean - y.mean);
        Self { y, x: self.x.merge(&later.x), products: self.products + later.products + between }
    }

    fn slope(&self) -> f64 {
        self.products / self.x.squares
    }

    fn correlation(&self) -> f64 {
        self.products / (libm::sqrt(self.x.squares) * libm::sqrt(self.y.squares))
    }

    fn r_squared(&self) -> Value {
        let is_horizontal = self.y.squares == 0.0 && self.x.squares > 0.0;
        real(if is_horizontal { 1.0 } else { self.correlation() * self.correlation() })
    }
}
