//! Detects texts that repeat, exactly or nearly, together with their target. A model that is tested on them is rewarded for
//! memorizing texts instead of reading their words.

use std::collections::{BTreeMap, BTreeSet};

use arrow_array::RecordBatch;
use dml_core::{Column, Summary, Task, rng};
use serde::{Deserialize, Serialize};

use super::SurveyedTable;
use crate::{
    engine::splits::{
        copies::{MISSING, column_codes},
        row_split::column_values,
        text_groups::{TextGroups, shingles, text_key},
    },
    error::WorkError,
    memory::GROWTH,
    preprocess::{
        features::{Candidate, FeatureLimits, FeaturePlan},
        prepare::Moments,
    },
    table::is_identifier_name,
};

/// The most columns that are examined, and the expected number of texts that are sampled from each.
const MAX_COLUMNS: usize = 3;
const SAMPLED_TEXTS: f64 = 16_384.0;

/// The length of a text's signature, and the number of positions in which those of nearly equal texts agree.
const HASHES: usize = 16;
const MIN_EQUAL_HASHES: usize = 5;

/// The most keys that are merged with others. Every validation model stores them.
const MAX_MERGES: usize = 4096;

/// A text with a larger share of the rows is frequent, and no group grows beyond it.
const MAX_GROUP_SHARE: f64 = 0.05;

/// Texts are grouped if there are enough groups, enough rows repeat a text, and little of the target's variance is within groups.
const MIN_GROUPS: usize = 30;
const MIN_REPEATED_SHARE: f64 = 0.05;
const MAX_VARIANCE_WITHIN: f64 = 0.3;

/// The number of rows, at most, in which frequent texts are counted.
const COUNTED_ROWS: u64 = 2000;

/// The sample of each of the [`candidates`].
#[derive(Default, Serialize, Deserialize)]
pub(super) struct TextSample(Vec<ColumnSample>);

#[derive(Default, Serialize, Deserialize)]
struct ColumnSample {
    /// All rows of some keys.
    texts: BTreeMap<u32, TextRows>,
    /// The estimated number of rows of all frequent keys, and of some others.
    counts: BTreeMap<u32, u64>,
}

/// The rows whose texts have one key.
#[derive(Serialize, Deserialize)]
struct TextRows {
    /// The smallest hashes of the first text's shingles under several functions.
    signature: [u16; HASHES],
    targets: Moments,
}

/// Returns the features that may be free text, each with the share of its keys that is sampled. There are none if the user has
/// chosen how to split the rows.
fn candidates<'a>(table: &SurveyedTable<'a>) -> Vec<(usize, &'a Column, f64)> {
    let SurveyedTable { dataset, problem, recipe, limits } = *table;
    if problem.group.is_some() || recipe.time.is_some() || recipe.fold_column.is_some() {
        return Vec::new();
    }
    let candidate =
        |(feature, candidate): &(usize, Candidate)| {
            let column = limits.columns[*feature];
            let Summary::Categories { distinct, top, .. } = &column.summary else { return None };
            let may_have_words = match top.is_empty() {
                true => !is_identifier_name(&column.name),
                false => FeatureLimits::has_several_words(top),
            };
            let texts = distinct.unwrap_or(dataset.rows.saturating_sub(column.nulls)) as f64;
            (*candidate == Candidate::Text && (may_have_words || recipe.text.contains(&column.name)))
                .then_some((*feature, column, SAMPLED_TEXTS / texts))
        };
    limits.candidates.iter().filter_map(candidate).take(MAX_COLUMNS).collect()
}

impl TextSample {
    /// Returns an upper bound on the memory of the sample of `rows` rows.
    pub(super) fn bytes(table: &SurveyedTable, rows: f64) -> f64 {
        let texts =
            |(_, _, rate): (usize, &Column, f64)| (rows * rate.min(1.0)).min(SAMPLED_TEXTS / rate.max(1.0));
        GROWTH * size_of::<(u32, TextRows)>() as f64 * candidates(table).into_iter().map(texts).sum::<f64>()
    }

    pub(super) fn of_chunk(table: &SurveyedTable, batch: &RecordBatch) -> Result<Self, WorkError> {
        let columns = candidates(table);
        if columns.is_empty() {
            return Ok(Self::default());
        }
        let targets = column_codes(table.dataset, batch, &table.problem.target)?;
        let stride = table.dataset.rows.div_ceil(COUNTED_ROWS);
        let mut samples = Vec::new();
        for (_, column, rate) in columns {
            let values = column_values(table.dataset, batch, &column.name)?;
            let mut sample = ColumnSample::default();
            for (row, &target) in targets.iter().enumerate().filter(|(_, target)| **target != MISSING) {
                let shingles = values.text(row).map(|text| shingles(&text)).unwrap_or_default();
                let Some(key) = text_key(&shingles) else { continue };
                if rng::below(0, row as u64, stride) == 0 {
                    *sample.counts.entry(key).or_default() += stride;
                }
                if rng::uniform(0, key.into()) >= rate {
                    continue;
                }
                let target = Moments::of(&[match table.problem.task {
                    Task::Regression => f64::from_bits(target),
                    // Any numbers that differ between the classes will do.
                    Task::Classification => rng::uniform(0, target),
                }]);
                let new = || TextRows { signature: signature(&shingles), targets: target };
                sample.texts.entry(key).and_modify(|rows| rows.targets.merge(&target)).or_insert_with(new);
            }
            samples.push(sample);
        }
        Ok(Self(samples))
    }

    pub(super) fn merge(&mut self, other: Self) {
        self.0.resize_with(other.0.len(), ColumnSample::default);
        for (sample, others) in self.0.iter_mut().zip(other.0) {
            others.counts.into_iter().for_each(|(key, rows)| *sample.counts.entry(key).or_default() += rows);
            for (key, next) in others.texts {
                sample.texts.entry(key).and_modify(|rows| rows.targets.merge(&next.targets)).or_insert(next);
            }
        }
    }

    /// Returns the groups of the free text that repeats most, and the share of the rows that repeat a text.
    pub(super) fn groups(&self, table: &SurveyedTable, plan: &FeaturePlan) -> Option<(TextGroups, f64)> {
        let unlabeled = table.dataset.column(&table.problem.target).map_or(0, |target| target.nulls);
        let labeled = table.dataset.rows.saturating_sub(unlabeled) as f64;
        let texts = candidates(table).into_iter().zip(&self.0).filter(|((at, ..), _)| plan.has_words(*at));
        let found = texts.filter_map(|((_, column, rate), sample)| {
            let (groups, repeats) =
                group(&column.name, sample, table.problem.task, (MAX_GROUP_SHARE * labeled) as u64)?;
            Some((groups, (repeats as f64 / rate.min(1.0) / labeled).min(1.0)))
        });
        found.filter(|(_, share)| *share >= MIN_REPEATED_SHARE).max_by(|a, b| a.1.total_cmp(&b.1))
    }
}

fn signature(shingles: &[u64]) -> [u16; HASHES] {
    std::array::from_fn(|at| {
        shingles.iter().map(|hash| rng::draw(*hash, at as u64)).min().unwrap_or(0) as u16
    })
}

/// Merges the keys of nearly equal texts. Returns the groups and the number of rows that repeat a text, or `None` if the rows of a
/// group do not share their target.
fn group(column: &str, sample: &ColumnSample, task: Task, max_rows: u64) -> Option<(TextGroups, u64)> {
    let ColumnSample { texts: sample, counts } = sample;
    let rows_by_key = sample.iter().map(|(key, rows)| (key, &rows.targets.count)).chain(counts);
    let mut frequent =
        BTreeSet::from_iter(rows_by_key.filter(|(_, rows)| **rows > max_rows).map(|(key, _)| *key));
    let mut merged = BTreeMap::new();
    let mut groups = BTreeMap::<u32, Moments>::new();
    // The first text with each hash at each position of the signature.
    let mut first_texts = BTreeMap::<(usize, u16), u32>::new();
    for (&key, rows) in sample.iter().filter(|(key, _)| !frequent.contains(key)) {
        let is_similar = |other: &u32| {
            let pairs = sample[other].signature.iter().zip(&rows.signature);
            pairs.filter(|(a, b)| a == b).count() >= MIN_EQUAL_HASHES
        };
        let has_space = |group: &u32| groups[group].count + rows.targets.count <= max_rows;
        let others =
            rows.signature.into_iter().enumerate().filter_map(|hash| first_texts.get(&hash).copied());
        let mut similar = others.filter(is_similar).map(|other| merged.get(&other).copied().unwrap_or(other));
        match similar.find(has_space).filter(|_| merged.len() < MAX_MERGES) {
            Some(group) => {
                groups.entry(group).and_modify(|targets| targets.merge(&rows.targets));
                merged.insert(key, group);
            }
            None => drop(groups.insert(key, rows.targets)),
        }
        for hash in rows.signature.into_iter().enumerate() {
            first_texts.entry(hash).or_insert(key);
        }
    }

    if task == Task::Classification {
        let dominant = dominant_groups(&groups);
        frequent.extend(merged.iter().filter(|(_, group)| dominant.contains(group)).map(|(key, _)| *key));
        groups.retain(|key, _| !dominant.contains(key));
        frequent.extend(dominant);
    }

    let mut all = Moments::of(&[]);
    groups.values().for_each(|targets| all.merge(targets));
    let repeats = all.count - groups.len() as u64;
    let within = groups.values().map(|targets| targets.m2).sum::<f64>() / repeats as f64;
    let shares_target = within < MAX_VARIANCE_WITHIN * all.m2 / all.count as f64;
    (groups.len() >= MIN_GROUPS && shares_target)
        .then(|| (TextGroups { column: column.into(), merged, frequent }, repeats))
}

/// Returns the groups that hold most rows of a class. A split that tests one would hardly train on that class.
fn dominant_groups(groups: &BTreeMap<u32, Moments>) -> BTreeSet<u32> {
    let of_one_class = || groups.iter().filter(|(_, targets)| targets.min == targets.max);
    let mut class_rows = BTreeMap::<u64, u64>::new();
    for (_, targets) in of_one_class() {
        *class_rows.entry(targets.min.to_bits()).or_default() += targets.count;
    }
    let is_dominant =
        |targets: &Moments| targets.count > 1 && 2 * targets.count > class_rows[&targets.min.to_bits()];
    of_one_class().filter(|(_, targets)| is_dominant(targets)).map(|(key, _)| *key).collect()
}
