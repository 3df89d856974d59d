//! The statistics of two models on the same rows, in the blocks of [`paired_differences`](super::paired_differences).

use std::collections::BTreeMap;

use dml_core::{Params, Task, rng};

use super::{
    MAX_AUC_CLASSES, PAIRED_BLOCKS, PairedDifference, PartTally, Scoring, Weight,
    jackknife::leave_each_out,
    objective::ObjectiveLoss,
    paired::{MIN_BLOCKS, jackknife},
};
use crate::learner::Scores;

/// Both models share one [`Scoring`], so that each metric means the same for both.
pub(crate) struct PairedTally {
    scoring: Scoring,
    blocks: [Vec<PartTally>; 2],
    pub(crate) rows: u64,
}

impl PairedTally {
    /// A regression also gets the loss of the second model's objective, or else of the first one's.
    pub(crate) fn new(task: Task, classes: &[String], positive: Option<usize>, params: [&Params; 2]) -> Self {
        let mut scoring = Scoring::new(task, classes, &Params::default());
        scoring.positive = positive;
        scoring.objective = params.into_iter().rev().find_map(ObjectiveLoss::from_params);
        let blocks = [0, 1].map(|_| vec![PartTally::new(&scoring); PAIRED_BLOCKS]);
        Self { scoring, blocks, rows: 0 }
    }

    /// Estimates the memory for this many rows, which the score histograms dominate.
    pub(crate) fn working_bytes(classes: usize, rows: u64) -> u64 {
        const LEVELS: u64 = 1 << 16;
        const ENTRY_BYTES: u64 = 32;
        const MERGED_COPIES: u64 = 8;
        let histograms = match classes {
            0..=2 => classes / 2,
            3..=MAX_AUC_CLASSES => classes + 1,
            _ => 3,
        };
        let entries = 2 * rows.min(PAIRED_BLOCKS as u64 * LEVELS) + MERGED_COPIES * rows.min(LEVELS);
        histograms as u64 * entries * ENTRY_BYTES
    }

    /// Records one row, given each model's scores, the row's index in them and the predicted class.
    pub(crate) fn record(&mut self, outputs: [(&Scores, usize, usize); 2], truth: f64, weight: Weight) {
        // Shuffling each round keeps the blocks equal in size, and independent of any period in the table.
        let count = PAIRED_BLOCKS as u64;
        let block = rng::permute(self.rows / count, self.rows % count, count) as usize;
        self.record_in(block, outputs, truth, weight);
    }

    /// Like [`Self::record`], in a given block below [`PAIRED_BLOCKS`].
    pub(super) fn record_in(
        &mut self,
        block: usize,
        outputs: [(&Scores, usize, usize); 2],
        truth: f64,
        weight: Weight,
    ) {
        self.rows += 1;
        for (blocks, (scores, row, decision)) in self.blocks.iter_mut().zip(outputs) {
            if let (Some(statistics), Scores::Probabilities(p)) = (blocks[block].class_statistics(), scores) {
                statistics.record_decision(&self.scoring, p.row(row), decision, truth as usize, weight);
            } else {
                blocks[block].record(&self.scoring, scores, row, truth, weight);
            }
        }
    }

    /// Compares the models. At least one row must have been recorded.
    pub(crate) fn differences(self, unknown_label: Option<&str>) -> BTreeMap<String, PairedDifference> {
        self.differences_from(MIN_BLOCKS, unknown_label)
    }

    /// Like [`Self::differences`], with intervals from `min_blocks` on.
    pub(super) fn differences_from(
        self,
        min_blocks: usize,
        unknown_label: Option<&str>,
    ) -> BTreeMap<String, PairedDifference> {
        let mut scoring = self.scoring;
        scoring.labels.extend(unknown_label.map(String::from));
        let sides = self.blocks.map(|mut blocks| {
            blocks.retain(|block| block.weight().rows > 0);
            let mut replicates = Vec::new();
            leave_each_out(&scoring, &blocks, PartTally::new(&scoring), &mut replicates);
            (PartTally::new(&scoring).with_all(&blocks).metrics(&scoring), replicates)
        });
        jackknife(sides[0].1.len(), min_blocks, |omitted| {
            sides
                .each_ref()
                .map(|(all, replicates)| omitted.map_or(all, |block| &replicates[block]).values.clone())
        })
    }
}
