//! `dml` with one more algorithm. It has every command, so it can join a shared cluster and train there:
//!
//! ```text
//! own_program join dmlinvite1_…
//! own_program train data/houses.csv --target price --model nearest_row
//! own_program model download houses-price -o price.dml
//! own_program predict price.dml data/houses.csv
//! ```

use dml::{Program, compute::*, core::Params, core::Plan};

/// Predicts the target of the nearest training row.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct NearestRow(Vec<(Vec<f64>, f64)>);

impl Learner for NearestRow {
    type State = ();
    type Partial = Self;
    type Model = Self;

    fn kind(&self) -> Algorithm {
        Algorithm::new("nearest_row", "predicts the target of the nearest row", [Task::Regression])
    }

    fn plan(&self, _: &Params, _: &Shape) -> Plan {
        Plan::sequential(1)
    }

    fn start(&self, _: &Fit) -> Result<(), WorkError> {
        Ok(())
    }

    fn unit(&self, fit: &Fit, _round: u32, _index: u32, (): &()) -> Result<Self, WorkError> {
        let rows = fit.all_rows()?;
        Ok(Self(rows.x.outer_iter().map(|row| row.to_vec()).zip(rows.y.to_vec()).collect()))
    }

    fn fold(&self, _: &Fit, _: u32, (): (), parts: Vec<Self>) -> Result<Reduced<(), Self>, WorkError> {
        Ok(Reduced::Done(Self(parts.into_iter().flat_map(|part| part.0).collect())))
    }
}

impl Predict for NearestRow {
    fn predict(&self, x: &ndarray::Array2<f64>) -> Scores {
        Scores::Values(x.map_axis(ndarray::Axis(1), |row| {
            let distance = |known: &[f64]| row.iter().zip(known).map(|(a, b)| (a - b).abs()).sum::<f64>();
            let nearest = self.0.iter().min_by(|a, b| distance(&a.0).total_cmp(&distance(&b.0)));
            nearest.map_or(0.0, |(_, target)| *target)
        }))
    }
}

fn main() -> std::process::ExitCode {
    let mut registry = Registry::default();
    registry.add(NearestRow::default()).expect("no built-in algorithm has this name");
    Program::new().registry(registry).run_dml()
}
