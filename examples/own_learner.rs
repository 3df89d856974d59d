//! A custom algorithm: the nearest-centroid classifier.
//!
//! Each work unit computes per-class sums over some chunks of the table. The reduce step (`Learner::fold`) adds these
//! partial results in unit order, so the model is bit-identical on any cluster.
//!
//! `cargo run --example own_learner`
#![allow(clippy::print_stdout, reason = "the example prints its results")]

use dml::{
    Cluster, Learner, Registry, TrainingRequest,
    cluster::Options,
    compute::{Algorithm, Fit, FitMemory, FitSize, Predict, Reduced, Scores, Shape, WorkError},
    core::{Params, Plan, Task},
};
use ndarray::{Array1, Array2, Axis};
use serde::{Deserialize, Serialize};

struct NearestCentroid;

/// The row count and the feature sums of each class. Dividing the sums by the count gives the centroid.
type ClassSums = Vec<(f64, Vec<f64>)>;

/// The fitted model. A class's probability is inversely proportional to the squared distance to its centroid.
#[derive(Serialize, Deserialize)]
struct CentroidModel(ClassSums);

/// Adds one partial result to a running total.
fn add(mut total: ClassSums, partial: ClassSums) -> ClassSums {
    for ((count, sum), (partial_count, values)) in total.iter_mut().zip(partial) {
        *count += partial_count;
        sum.iter_mut().zip(values).for_each(|(sum, value)| *sum += value);
    }
    total
}

impl Learner for NearestCentroid {
    // There is only one round, so no state is carried between rounds.
    type State = ();
    type Partial = ClassSums;
    type Model = CentroidModel;

    fn kind(&self) -> Algorithm {
        let about = "predicts the class with the nearest centroid";
        Algorithm { parallel: true, ..Algorithm::new("nearest_centroid", about, [Task::Classification]) }
    }

    fn plan(&self, _: &Params, shape: &Shape) -> Plan {
        // One round, with about 100,000 rows per work unit.
        Plan::over_chunks(1, shape.rows, shape.chunks, 100_000)
    }

    fn memory(&self, _: &Params, size: &FitSize) -> FitMemory {
        let sums = size.shape.classes as u64 * (8 * size.width as u64 + 32);
        // A unit holds one block. The reduce step holds every unit's sums, serialized and decoded.
        FitMemory::new(size.block_bytes() + 2 * u64::from(size.plan.units) * sums, sums)
    }

    fn start(&self, _: &Fit) -> Result<(), WorkError> {
        Ok(())
    }

    fn unit(&self, fit: &Fit, _round: u32, index: u32, (): &()) -> Result<ClassSums, WorkError> {
        let mut sums = vec![(0.0, vec![0.0; fit.rows.width()]); fit.classes];
        for chunk in fit.plan.unit_range(index, fit.rows.chunks()) {
            let block = fit.rows.block(chunk)?;
            for (row, class) in block.x.axis_iter(Axis(0)).zip(&block.y) {
                // Stop if the training was cancelled. Reading a block also checks, so this matters only for slow loops.
                fit.check_interrupt()?;
                let (count, sum) = &mut sums[*class as usize];
                *count += 1.0;
                sum.iter_mut().zip(row).for_each(|(sum, value)| *sum += value);
            }
        }
        Ok(sums)
    }

    fn fold(
        &self,
        _: &Fit,
        _round: u32,
        (): (),
        partials: Vec<ClassSums>,
    ) -> Result<Reduced<(), CentroidModel>, WorkError> {
        Ok(Reduced::Done(CentroidModel(partials.into_iter().reduce(add).unwrap_or_default())))
    }
}

impl Predict for CentroidModel {
    fn predict(&self, x: &Array2<f64>) -> Scores {
        let mut scores = Array2::zeros((x.nrows(), self.0.len()));
        for (row, mut scores) in x.axis_iter(Axis(0)).zip(scores.axis_iter_mut(Axis(0))) {
            let similarities = self.0.iter().map(|(count, sum)| {
                let distance: f64 = row.iter().zip(sum).map(|(v, s)| (v - s / count.max(1.0)).powi(2)).sum();
                1.0 / (1e-9 + distance)
            });
            scores.assign(&similarities.collect::<Array1<f64>>());
            scores /= scores.sum();
        }
        Scores::Probabilities(scores)
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut registry = Registry::default();
    // Every worker in the cluster needs the custom learner in its registry.
    registry.add(NearestCentroid)?;
    let client = Cluster::start(Options { registry, ..Options::default() })?.client();
    let table = std::fs::read("data/penguins.csv")?;
    client.upload("penguins", "text/csv", futures_util::stream::iter([Ok(table.into())])).await?;
    let request = TrainingRequest::new("penguins", "species").model("nearest_centroid");
    let training = client.create_training(&request).await?;
    let training = client.watch_training(&training.id.to_string(), |_| ()).await?;
    println!("{:#}", training.models[0].metrics.as_ref().ok_or("the model was not evaluated")?["accuracy"]);
    Ok(())
}
