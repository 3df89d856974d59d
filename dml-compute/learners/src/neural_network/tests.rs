//! Tests of the network's arithmetic, training and explanations.

use dml_core::{Params, Plan, Task, Value};
use ndarray::{Array2, Axis};

use super::{
    NeuralNetwork,
    kernels::add_product,
    model::{NetworkModel, StoredNetwork},
    network::{Dropout, Network},
    train::{row_loss, train},
};
use crate::{
    Block, Fit, Learner, Predict,
    interface::explain::background,
    testing::{
        TestTable, WeightedTable, accuracy, block, noise, params, probabilities, round_trip, split_in_half,
        values, xor,
    },
};

fn fit(rows: &Block, classes: usize, weights: Option<&[f64]>, given: &[(&str, Value)]) -> NetworkModel {
    let mut all: Params = params(&[("hidden_units", Value::Int(16))]);
    all.0.extend(params(given).0);
    let params = &NeuralNetwork.kind().check(&all).unwrap();
    let task = if classes == 0 { Task::Regression } else { Task::Classification };
    let table = WeightedTable(TestTable::new(rows, 3, classes), weights);
    round_trip(
        &train(&Fit { task, classes, params, seed: 1, plan: Plan::sequential(1), rows: &table }).unwrap(),
    )
}

fn random(count: usize, stream: u64) -> Vec<f64> {
    (0..count as u64).map(|index| noise(index, stream)).collect()
}

fn mean_squared_error(model: &NetworkModel, rows: &Block) -> f64 {
    (values(model.predict(&rows.x)) - &rows.y).mapv(|error| error * error).mean().unwrap()
}

#[test]
fn every_tile_size_matches_ndarray() {
    let matrix = |rows: usize, columns: usize| {
        Array2::from_shape_vec((rows, columns), random(rows * columns, rows as u64)).unwrap()
    };
    let left = matrix(3, 5);
    let right = matrix(5, 83);
    let mut found = vec![1.0_f64; 3 * 83];
    add_product(&mut found[..], left.as_slice().unwrap(), right.as_slice().unwrap(), 5, 83);
    let expected: Array2<f64> = left.dot(&right);
    assert!(found.iter().zip(&expected).all(|(&found, &product)| (found - 1.0 - product).abs() < 1e-12));
}

#[test]
fn the_gradient_matches_finite_differences() {
    const ROWS: usize = 11;
    const STEP: f64 = 1e-7;
    for (outputs, rate) in [(1, 0.0), (3, 0.3)] {
        let network = Network::new(3, &[0, 2], &[9, 5], outputs);
        let x = random(3 * ROWS, 1);
        let evaluate = |parameters: &[f64]| {
            let pass = network.forward(parameters, &x, ROWS, Dropout { rate, seed: 5 });
            let mut delta = pass.outputs.clone();
            let rows = delta.chunks_exact_mut(outputs).enumerate();
            let loss: f64 = rows.map(|(row, scores)| row_loss(scores, (row % 3) as f64)).sum();
            let mut gradient = vec![f64::NAN; parameters.len()];
            network.backward(parameters, &pass, &delta, &mut gradient);
            (loss, gradient)
        };
        let parameters = random(network.parameter_count, 2);
        let (_, gradient) = evaluate(&parameters);
        assert!(gradient.iter().filter(|slope| slope.abs() > 1e-2).count() > gradient.len() / 2);
        for (index, &slope) in gradient.iter().enumerate() {
            let [below, above] = [-STEP, STEP].map(|step| {
                let mut moved = parameters.clone();
                moved[index] += step;
                evaluate(&moved).0
            });
            let expected = (above - below) / (2.0 * STEP);
            assert!((slope - expected).abs() < 1e-4, "parameter {index}: {slope}, not {expected}");
        }
    }
}

#[test]
fn it_learns_an_interaction_despite_an_outlier() {
    let (mut training, test) = split_in_half(&block(1200, xor));
    training.x[(0, 0)] *= 1e12;
    let model = fit(&training, 2, None, &[]);
    let all = probabilities(model.predict(&test.x));
    assert!(accuracy(&all, &test.y) > 0.9);
    let alone = probabilities(model.predict(&test.x.select(Axis(0), &[70])));
    assert_eq!(alone.row(0), all.row(70), "a prediction does not depend on its batch");
}

#[test]
fn embeddings_resolve_fine_structure() {
    let row = |i| (vec![noise(i, 0)], 1000.0 + 10.0 * libm::sin(20.0 * noise(i, 0)));
    let (training, test) = split_in_half(&block(1200, row));
    let [plain, embedded] = [0.0, 3.0].map(|scale| {
        mean_squared_error(&fit(&training, 0, None, &[("frequency_scale", Value::Float(scale))]), &test)
    });
    assert!(embedded < 5.0 && embedded < plain / 2.0, "{embedded}, without embeddings {plain}");
}

#[test]
fn early_stopping_avoids_fitting_noise() {
    let row = |i| ((1..7).map(|column| noise(i, column)).collect(), noise(i, 0));
    let (training, test) = split_in_half(&block(600, row));
    let [unstopped, stopped] = [0.0, 0.3].map(|share| {
        mean_squared_error(&fit(&training, 0, None, &[("validation_fraction", Value::Float(share))]), &test)
    });
    assert!(stopped < 0.42 && stopped < unstopped, "{stopped}, without early stopping {unstopped}");
}

#[test]
fn weights_give_the_weighted_mean() {
    let rows = block(256, |i| (vec![1.0], f64::from(i.is_multiple_of(4))));
    let weights: Vec<f64> = rows.y.iter().map(|y| 1e40 * (1.0 + 8.0 * y)).collect();
    let all_rows = ("validation_fraction", Value::Float(0.0));
    let given = [all_rows, ("class_weight", Value::Text("balanced".into()))];
    let mean = values(fit(&rows, 0, Some(&weights), &given[..1]).predict(&rows.x))[0];
    assert!((mean - 0.75).abs() < 0.05, "{mean}");
    let share = probabilities(fit(&rows, 2, Some(&weights), &given).predict(&rows.x))[(0, 1)];
    assert!((share - 0.9).abs() < 0.05, "{share}");
}

#[test]
fn a_target_of_negligible_weight_does_not_set_the_scale() {
    let clean = block(256, |i| (vec![noise(i, 0)], noise(i, 0)));
    let spoiled = block(256, |i| (vec![noise(i, 0)], if i == 0 { 1e6 } else { noise(i, 0) }));
    let mut weights = vec![1.0; 256];
    weights[0] = 1e-15;
    let error = mean_squared_error(&fit(&spoiled, 0, Some(&weights), &[]), &clean);
    assert!(error < 0.05, "{error}");
}

#[test]
fn contributions_add_up_and_recover_additive_effects() {
    let row = |i| (vec![noise(i, 0), noise(i, 1), noise(i, 2)], 4.0 * noise(i, 0) - 2.0 * noise(i, 2));
    let model = fit(&block(600, row), 0, None, &[]);
    let explainer = model.explainer(Some(&background::encode(&[0.0_f64; 3]))).unwrap();
    let found = explainer.contributions(&[0.5; 3], &[1.0]);
    let prediction = values(model.predict(&Array2::from_elem((1, 3), 0.5)))[0];
    assert!((explainer.base()[0] + found.iter().sum::<f64>() - prediction).abs() < 1e-9);
    assert!(
        found.iter().zip([2.0_f64, 0.0, -1.0]).all(|(&found, effect)| (found - effect).abs() < 0.5),
        "{found:?}"
    );
}

#[test]
fn a_corrupt_model_is_rejected() {
    let model = fit(&block(20, xor), 0, None, &[("max_iter", Value::Int(1))]);
    let corruptions: [fn(&mut StoredNetwork); 6] = [
        |stored| stored.parameters.push(0.0),
        |stored| stored.parameters[0] = f32::NAN,
        |stored| stored.embedded[0] = 2,
        |stored| stored.hidden[0] = usize::MAX,
        |stored| stored.target = None,
        |stored| stored.features[0].factor = f64::INFINITY,
    ];
    for corrupt in corruptions {
        let mut stored = model.stored.clone();
        corrupt(&mut stored);
        assert!(postcard::from_bytes::<NetworkModel>(&postcard::to_allocvec(&stored).unwrap()).is_err());
    }
}
