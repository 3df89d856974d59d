//! Checks TreeSHAP against the definition of Shapley values.

use dml_core::rng;

use super::*;
use crate::{
    Block, Predict, Scores,
    interface::explain::background::encode,
    testing::{TestTable, block, noise},
    trees::stored::tree::{Tree, TreeNode, TreeWriter},
};

/// Returns rows in which a tenth of the values are missing.
fn rows(count: usize, width: usize, offset: u64) -> Block {
    let value = |row: u64, column: u64| match noise(row + offset, 100 + column) {
        draw if draw > 0.8 => f64::NAN,
        _ => noise(row + offset, column),
    };
    block(count, |row| ((0..width as u64).map(|column| value(row, column)).collect(), 0.0))
}

/// Returns a tree of random splits. Its paths repeat features, and some of them contradict themselves.
fn random_tree(seed: u64, width: usize, depth: usize, outputs: usize) -> Tree {
    fn write(writer: &mut TreeWriter, seed: u64, width: usize, depth: usize, outputs: usize) {
        let draw = |index| rng::uniform(seed, index);
        if depth == 0 || draw(0) < 0.15 {
            let values: Vec<f64> = (0..outputs as u64).map(|output| draw(10 + output)).collect();
            return writer.leaf(&values);
        }
        let split = writer.split((draw(1) * width as f64) as usize, draw(2) - 0.5, draw(3) < 0.5, 1.0);
        write(writer, rng::draw(seed, 4), width, depth - 1, outputs);
        writer.right(split);
        write(writer, rng::draw(seed, 5), width, depth - 1, outputs);
    }
    let mut writer = TreeWriter::new(outputs);
    write(&mut writer, rng::draw(seed, 0), width, depth, outputs);
    writer.finish()
}

fn explainer_of(model: &TreeEnsemble, training: &Block) -> Box<dyn Explainer> {
    let background = model.background(&TestTable::new(training, 1, 0)).unwrap();
    model.explainer(background.as_deref()).unwrap()
}

/// Returns a subtree's expected output if only the features in the bit set `known` are taken from `row`.
fn expected(tree: &Tree, index: usize, output: usize, row: &[f64], known: usize, training: &[&[f64]]) -> f64 {
    let (feature, threshold, missing_left, right) = match tree.nodes()[index] {
        TreeNode::Leaf { at } => return tree.values()[at as usize + output],
        TreeNode::Split { feature, threshold, missing_left, right } => {
            (feature as usize, threshold, missing_left, right as usize)
        }
    };
    let goes_left =
        |row: &[f64]| if row[feature].is_nan() { missing_left } else { row[feature] <= threshold };
    let (left_rows, right_rows): (Vec<&[f64]>, Vec<&[f64]>) = training.iter().partition(|row| goes_left(row));
    let left_share = match training.len() {
        _ if known >> feature & 1 == 1 => f64::from(goes_left(row)),
        0 => 0.5,
        count => left_rows.len() as f64 / count as f64,
    };
    left_share * expected(tree, index + 1, output, row, known, &left_rows)
        + (1.0 - left_share) * expected(tree, right, output, row, known, &right_rows)
}

/// Returns the Shapley values of a game, given the value of each coalition.
fn shapley(values: &[f64], players: usize) -> Vec<f64> {
    let factorial = |n: usize| (1..=n).product::<usize>() as f64;
    let of_player = |player: usize| {
        let term = |coalition: usize| {
            let size = coalition.count_ones() as usize;
            let weight = factorial(size) * factorial(players - size - 1) / factorial(players);
            weight * (values[coalition | 1 << player] - values[coalition])
        };
        (0..values.len()).filter(|coalition| coalition >> player & 1 == 0).map(term).sum()
    };
    (0..players).map(of_player).collect()
}

fn assert_close(found: &[f64], wanted: &[f64]) {
    assert_eq!(found.len(), wanted.len());
    let is_close = found.iter().zip(wanted).all(|(found, wanted)| (found - wanted).abs() < 1e-11);
    assert!(is_close, "{found:?} is not {wanted:?}");
}

#[test]
fn contributions_equal_brute_force_over_all_coalitions() {
    // The cases cover rules of 4 and 8 points, and backgrounds that leave many or all nodes empty.
    for (width, depth, training_rows) in [(3, 6, 200), (6, 5, 12), (9, 9, 40), (4, 3, 0)] {
        let training = rows(training_rows.max(1), width, 0);
        let training_cells: Vec<&[f64]> = training.cells().0.chunks(width).take(training_rows).collect();
        let trees: Vec<Tree> = (0..2).map(|seed| random_tree(seed + width as u64, width, depth, 1)).collect();
        let leaves: usize = trees.iter().map(Tree::leaves).sum();
        assert!(leaves > 4);
        let model = TreeEnsemble::new(Link::Identity, width, vec![0.5]).with_trees(trees).unwrap();
        let explainer = match training_rows {
            0 => model.explainer(Some(&encode(&vec![0_u16; leaves]))).unwrap(),
            _ => explainer_of(&model, &training),
        };
        for row in rows(4, width, 1000).cells().0.chunks(width) {
            let value = |known| {
                let trees = model.trees().iter();
                0.5 + trees.map(|tree| expected(tree, 0, 0, row, known, &training_cells)).sum::<f64>()
            };
            let values: Vec<f64> = (0..1 << width).map(value).collect();
            assert_close(explainer.base(), &values[..1]);
            assert_close(&explainer.raw_scores(row), &values[values.len() - 1..]);
            assert_close(&explainer.contributions(row, &[1.0]), &shapley(&values, width));
        }
    }
}

#[test]
fn a_forest_is_explained_per_class_in_both_forms() {
    let training = rows(100, 4, 0);
    let training_cells: Vec<&[f64]> = training.cells().0.chunks(4).collect();
    let plain: Vec<Tree> = (0..3).map(|seed| random_tree(seed, 4, 6, 3)).collect();
    let compact: Vec<Tree> = plain.iter().map(Tree::to_compact).collect();
    let [plain_explainer, compact_explainer] = [plain.clone(), compact].map(|trees| {
        explainer_of(&TreeEnsemble::new(Link::Shares, 4, vec![0.0; 3]).with_trees(trees).unwrap(), &training)
    });
    assert_eq!(plain_explainer.base(), compact_explainer.base());
    for row in rows(10, 4, 1000).cells().0.chunks(4) {
        let value =
            |known| plain.iter().map(|tree| expected(tree, 0, 2, row, known, &training_cells) / 3.0).sum();
        let values: Vec<f64> = (0..16).map(value).collect();
        let found = plain_explainer.contributions(row, &[0.0, 0.0, 1.0]);
        assert_close(&found, &shapley(&values, 4));
        assert_eq!(found, compact_explainer.contributions(row, &[0.0, 0.0, 1.0]));
    }
}

#[test]
fn multiclass_boosting_attributes_each_tree_to_its_class() {
    let training = rows(100, 4, 0);
    let trees = (0..9).map(|seed| random_tree(seed, 4, 4, 1)).collect();
    let model = TreeEnsemble::new(Link::Softmax, 4, vec![0.1, 0.2, 0.3]).with_trees(trees).unwrap();
    let explainer = explainer_of(&model, &training);
    let scores = model.raw_scores(&training.x);
    assert_close(explainer.base(), &scores.mean_axis(ndarray::Axis(0)).unwrap().to_vec());
    for (row, scores) in training.cells().0.chunks(4).zip(scores.rows()) {
        let total: f64 = explainer.contributions(row, &[0.0, 1.0, 0.0]).iter().sum();
        assert_close(&[explainer.base()[1] + total], &[scores[1]]);
    }
}

#[test]
fn contributions_add_up_on_very_deep_paths() {
    for (width, depth) in [(30, 30), (120, 120), (5, 20_000)] {
        let mut writer = TreeWriter::new(1);
        for level in 0..depth {
            let split = writer.split(level % width, -0.97, false, 1.0);
            writer.leaf(&[noise(level as u64, 7)]);
            writer.right(split);
        }
        writer.leaf(&[3.0]);
        let model = TreeEnsemble::new(Link::Identity, width, vec![0.0]);
        let model = model.with_trees(vec![writer.finish()]).unwrap();
        let explainer = explainer_of(&model, &rows(300, width, 0));
        let new = rows(5, width, 1000);
        let Scores::Values(predicted) = model.predict(&new.x) else { panic!("a regression") };
        for (row, predicted) in new.cells().0.chunks(width).zip(predicted) {
            let total: f64 = explainer.contributions(row, &[1.0]).iter().sum();
            assert_close(&[explainer.base()[0] + total], &[predicted]);
        }
    }
}

#[test]
fn covers_that_do_not_fit_the_trees_are_rejected() {
    let tree = random_tree(3, 3, 4, 1);
    let leaves = tree.leaves();
    assert!(leaves > 1);
    let model = TreeEnsemble::new(Link::Identity, 3, vec![0.0]).with_trees(vec![tree]).unwrap();
    assert_eq!(model.explainer(None).err(), Some(ExplainError::NoBackground));
    for covers in [vec![1; leaves + 1], vec![u16::MAX; leaves]] {
        assert_eq!(model.explainer(Some(&encode(&covers))).err(), Some(ExplainError::Corrupt));
    }
}
