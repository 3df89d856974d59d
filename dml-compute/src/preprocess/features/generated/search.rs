//! Selects generated features by greedy forward selection on the residuals of an additive model.
//!
//! The additive model removes what single columns explain, and ranks them. The candidates combine the best columns.

use std::ops::Range;

use dml_core::{ColumnType, sort::SharedSort};

use super::{
    Generated, GeneratedColumns, GenerationOptions, Key, Lookup, MANY_VALUES, Operator,
    options::MAX_INDICATORS,
    residuals::{Partition, Residuals},
    sample::SearchSample,
    sparse_search::{CodeColumn, CodeKind, MAX_CODE_COLUMNS, sparse_crosses},
    targets::fit_targets,
};
use crate::{
    error::WorkError,
    learner::{Rows, map_ordered},
    learners::trees::StoppingSplit,
    preprocess::pipeline::{EncodedFeature, FeatureEncoding, Pipeline},
};

/// The number of best columns that are tried in arithmetic, in crosses of two, and in any other combination.
const ARITHMETIC_COLUMNS: usize = 24;
const CROSSED_COLUMNS: usize = 16;
const TOP_COLUMNS: usize = 8;

/// The maximum number of columns of a sparse search that are preferred for being codes with many values.
const PREFERRED_CODES: usize = 10;

/// The maximum number of combinations of values in a cross.
pub(super) const MAX_CROSS_CELLS: usize = 4096;

/// The step size of each pass of the additive model. Small first steps let correlated columns share an effect.
const ADDITIVE_STEPS: [f64; 4] = [0.1, 0.2, 0.4, 0.8];

/// The share of a selected feature's effect that is removed from the residuals, which discourages near duplicates.
const SELECTION_STEP: f64 = 0.3;

/// The maximum number of proposals that are scored again to select one.
const MAX_RESCORED: usize = 64;

const CANDIDATES_PER_THREAD: usize = 64;

/// Selects and fits generated columns. `rows` must be encoded with `pipeline`, which has none yet.
pub(crate) fn generate(
    options: &GenerationOptions,
    pipeline: &Pipeline,
    rows: &dyn Rows,
    stopping: Option<StoppingSplit>,
) -> Result<GeneratedColumns, WorkError> {
    let sample = SearchSample::read(rows, stopping)?;
    let mut residuals: Vec<_> = sample.classes.iter().map(|class| Residuals::new(&sample, *class)).collect();
    let mut sources = read_sources(pipeline, &sample);
    fit_additive_model(&mut sources, &mut residuals, rows)?;
    sources.retain(|source| !options.excluded.contains(&source.feature.name));
    sources.shared_sort_by(|a, b| b.importance.total_cmp(&a.importance));

    let search = Search { sample: &sample, sources: &sources, residuals, rows };
    let mut generated = search.select(search.arithmetic(), options.arithmetic)?;
    generated.extend(search.select(search.crosses(), options.crosses)?);
    generated.extend(search.select(search.deviations(), options.deviations)?);
    generated.extend(search.select(search.integers(options.tries_all_integers), options.integers)?);
    generated.extend(search.indicators(options.one_hot_size));
    let mut out_of_fold = fit_targets(&mut generated, rows, stopping)?;
    if options.sparse_crosses > 0 {
        let columns = search.code_columns()?;
        for [model, folds] in
            sparse_crosses(&columns, &sample.classes, options.sparse_crosses, rows, stopping)?
        {
            generated.push(Generated::Sparse(model));
            out_of_fold.push(Generated::Sparse(folds));
        }
    }
    Ok(GeneratedColumns { model: generated, out_of_fold })
}

/// The first encoded column of a feature, which is a number or an ordinal code.
struct Source<'a> {
    feature: &'a EncodedFeature,
    values: &'a [f64],
    /// The column that identifies each of many categories.
    code_column: Option<usize>,
    key: Key,
    slots: Partition,
    importance: f64,
}

impl Source<'_> {
    fn is_number(&self) -> bool {
        self.feature.code == FeatureEncoding::Number && self.key.levels.len() > 2
    }

    fn is_discrete(&self) -> bool {
        self.feature.code != FeatureEncoding::Number || self.key.levels.len() <= MANY_VALUES
    }
}

fn read_sources<'a>(pipeline: &'a Pipeline, sample: &'a SearchSample) -> Vec<Source<'a>> {
    let mut sources = Vec::new();
    let code_columns = pipeline.code_columns();
    let mut end = 0;
    for (at, feature) in pipeline.columns().iter().enumerate() {
        let column = end;
        end += pipeline.feature_width(at);
        let values = if end > column { &sample.columns[column][..] } else { &[] };
        let mut levels: Vec<f64> = values.iter().copied().filter(|value| value.is_finite()).collect();
        if levels.is_empty() {
            continue;
        }
        levels.sort_unstable_by(f64::total_cmp);
        levels.dedup();
        levels.shrink_to_fit();
        let key = Key { column, levels };
        let of_row = values.iter().map(|value| key.slot(*value) as u32).collect();
        let slots = Partition { cells: key.slots(), of_row };
        let code_column = code_columns.iter().copied().find(|code| (column..end).contains(code));
        sources.push(Source { feature, values, code_column, key, slots, importance: 0.0 });
    }
    sources
}

/// Removes a step function of each column from the residuals, and records the column's importance.
fn fit_additive_model(
    sources: &mut [Source],
    residuals: &mut [Residuals],
    rows: &dyn Rows,
) -> Result<(), WorkError> {
    let bin = |source: &Source| (!source.is_discrete()).then(|| Partition::by_quantiles(source.values));
    let binned: Vec<Option<Partition>> = sources.iter().map(bin).collect();
    for step in ADDITIVE_STEPS {
        rows.check_interrupt()?;
        for (source, bins) in sources.iter_mut().zip(&binned) {
            for output in residuals.iter_mut() {
                source.importance += output.absorb(bins.as_ref().unwrap_or(&source.slots), step);
            }
        }
    }
    Ok(())
}

/// A feature that may be selected.
enum Proposal<'a> {
    Arithmetic(Operator, &'a Source<'a>, &'a Source<'a>),
    Target { keys: Vec<&'a Source<'a>>, output: usize },
    Deviation { number: &'a Source<'a>, group: &'a Source<'a> },
}

impl Proposal<'_> {
    fn partition(&self, sample: &SearchSample) -> Partition {
        let values: Vec<f64> = match self {
            Self::Target { keys, .. } => {
                return keys[1..].iter().fold(keys[0].slots.clone(), |cells, key| cells.cross(&key.slots));
            }
            Self::Arithmetic(operator, left, right) => left
                .values
                .iter()
                .zip(right.values)
                .map(|(left, right)| operator.apply(*left, *right))
                .collect(),
            Self::Deviation { number, group } => {
                let means = group_means(number, group, sample);
                let rows = number.values.iter().zip(&group.slots.of_row);
                rows.map(|(value, slot)| value - f64::from(means[*slot as usize])).collect()
            }
        };
        Partition::by_quantiles(&values)
    }

    /// Returns the outputs that the feature can explain.
    fn outputs(&self, sample: &SearchSample) -> Range<usize> {
        match self {
            Self::Target { output, .. } => *output..*output + 1,
            Self::Arithmetic(..) | Self::Deviation { .. } => 0..sample.classes.len(),
        }
    }

    fn gain(&self, sample: &SearchSample, residuals: &[Residuals]) -> f64 {
        let partition = self.partition(sample);
        let gain: f64 = residuals[self.outputs(sample)].iter().map(|output| output.gain(&partition)).sum();
        if gain.is_finite() { gain } else { 0.0 }
    }

    /// Returns the column. A target encoding has no values yet.
    fn to_generated(&self, sample: &SearchSample) -> Generated {
        match self {
            Self::Arithmetic(operator, left, right) => {
                Generated::Arithmetic { operator: *operator, left: left.key.column, right: right.key.column }
            }
            Self::Target { keys, output } => {
                let keys = keys.iter().map(|source| source.key.clone()).collect();
                Generated::Target {
                    class: sample.classes[*output],
                    effects: Lookup { keys, values: Vec::new() },
                }
            }
            Self::Deviation { number, group } => {
                let means =
                    Lookup { keys: vec![group.key.clone()], values: group_means(number, group, sample) };
                Generated::Deviation { column: number.key.column, means }
            }
        }
    }
}

/// Returns the weighted mean of a number for each slot of `group`. An empty slot has the overall mean.
fn group_means(number: &Source, group: &Source, sample: &SearchSample) -> Vec<f32> {
    let mut weights = vec![0.0_f64; group.slots.cells];
    let mut sums = weights.clone();
    for (row, value) in number.values.iter().enumerate().filter(|(_, value)| value.is_finite()) {
        let slot = group.slots.of_row[row] as usize;
        weights[slot] += sample.weights[row];
        sums[slot] += sample.weights[row] * value;
    }
    let finite = |mean: f64| Some(mean as f32).filter(|mean| mean.is_finite());
    let overall = finite(sums.iter().sum::<f64>() / weights.iter().sum::<f64>()).unwrap_or(0.0);
    sums.iter().zip(&weights).map(|(sum, weight)| finite(sum / weight).unwrap_or(overall)).collect()
}

struct Search<'a> {
    sample: &'a SearchSample,
    /// The most important first.
    sources: &'a [Source<'a>],
    residuals: Vec<Residuals<'a>>,
    rows: &'a dyn Rows,
}

impl<'a> Search<'a> {
    fn best(&self, count: usize, is_wanted: impl Fn(&Source<'a>) -> bool) -> Vec<&'a Source<'a>> {
        self.sources.iter().filter(|source| is_wanted(source)).take(count).collect()
    }

    fn arithmetic(&self) -> Vec<Proposal<'a>> {
        let numbers = self.best(ARITHMETIC_COLUMNS, Source::is_number);
        let mut all = Vec::new();
        for (at, &left) in numbers.iter().enumerate() {
            for &right in &numbers[at + 1..] {
                if left.feature.r#type.is_numeric() && right.feature.r#type.is_numeric() {
                    all.extend(Operator::ALL.map(|operator| Proposal::Arithmetic(operator, left, right)));
                } else if left.feature.r#type == right.feature.r#type {
                    // Of two dates, only the time between them has a meaning.
                    all.push(Proposal::Arithmetic(Operator::Subtract, left, right));
                }
            }
        }
        all
    }

    fn crosses(&self) -> Vec<Proposal<'a>> {
        let keys = self.best(CROSSED_COLUMNS, Source::is_discrete);
        let mut all = Vec::new();
        for (first_at, &first) in keys.iter().enumerate() {
            for (second_at, &second) in keys.iter().enumerate().skip(first_at + 1) {
                all.push(vec![first, second]);
                let thirds = keys.iter().take(TOP_COLUMNS).skip(second_at + 1);
                all.extend(thirds.map(|&third| vec![first, second, third]));
            }
        }
        let limit = MAX_CROSS_CELLS.min(self.sample.y.len());
        all.retain(|keys| keys.iter().map(|key| key.slots.cells).fold(1, usize::saturating_mul) <= limit);
        self.target_encodings(&all)
    }

    fn integers(&self, tries_all: bool) -> Vec<Proposal<'a>> {
        let codes = self.best(usize::MAX, |source| {
            let feature = source.feature;
            feature.r#type == ColumnType::Integer
                && (MANY_VALUES + 1..self.sample.y.len() / 2).contains(&source.key.levels.len())
                && (tries_all || GenerationOptions::is_named_code(&feature.name, feature.r#type))
        });
        self.target_encodings(&Vec::from_iter(codes.into_iter().map(|source| vec![source])))
    }

    /// Returns the columns that sparse crosses may combine: codes with many values, and then the best others.
    fn code_columns(&self) -> Result<Vec<CodeColumn>, WorkError> {
        let informative = self.select(self.integers(true), PREFERRED_CODES)?;
        let informative: Vec<usize> = informative.iter().flat_map(Generated::inputs).collect();
        let classify = |source: &Source| {
            let Source { feature, key, .. } = source;
            let is_integer = feature.r#type == ColumnType::Integer;
            let is_code = informative.contains(&key.column)
                || GenerationOptions::is_named_code(&feature.name, feature.r#type);
            let kind = match key.levels.len() {
                _ if source.code_column.is_some() => CodeKind::Categories,
                ..=1 => return None,
                _ if source.is_discrete() && (is_integer || !source.is_number()) => CodeKind::Few,
                _ if is_integer && is_code => CodeKind::Codes,
                levels if is_integer && levels < self.sample.y.len() / 2 => CodeKind::Integers,
                _ => return None,
            };
            Some(CodeColumn { column: source.code_column.unwrap_or(key.column), kind })
        };
        let is_preferred =
            |column: &CodeColumn| matches!(column.kind, CodeKind::Categories | CodeKind::Codes);
        let (mut columns, others): (Vec<_>, Vec<_>) =
            self.sources.iter().filter_map(classify).partition(is_preferred);
        let remaining = columns.split_off(columns.len().min(PREFERRED_CODES));
        columns.extend(others.into_iter().chain(remaining));
        columns.truncate(MAX_CODE_COLUMNS);
        Ok(columns)
    }

    fn target_encodings(&self, combinations: &[Vec<&'a Source<'a>>]) -> Vec<Proposal<'a>> {
        let mut all = Vec::new();
        for keys in combinations {
            all.extend(
                (0..self.residuals.len()).map(|output| Proposal::Target { keys: keys.clone(), output }),
            );
        }
        all
    }

    fn deviations(&self) -> Vec<Proposal<'a>> {
        let groups = self.best(TOP_COLUMNS, Source::is_discrete);
        let mut all = Vec::new();
        for number in
            self.best(TOP_COLUMNS, |source| !source.is_discrete() && source.feature.r#type.is_numeric())
        {
            all.extend(groups.iter().map(|&group| Proposal::Deviation { number, group }));
        }
        all
    }

    fn indicators(&self, max_size: usize) -> Vec<Generated> {
        let mut all = Vec::new();
        for Source { feature, key, .. } in self.sources {
            // One split on the code already separates two categories.
            if feature.r#type == ColumnType::Text && (3..=max_size).contains(&key.levels.len()) {
                let column = key.column;
                all.extend(key.levels.iter().map(|code| Generated::Indicator { column, code: *code as u32 }));
            }
        }
        all.truncate(MAX_INDICATORS);
        all
    }

    /// Returns up to `limit` of the proposals, each of which removes more error than an average row has.
    fn select(&self, proposals: Vec<Proposal>, limit: usize) -> Result<Vec<Generated>, WorkError> {
        let mut selected = Vec::new();
        if limit == 0 {
            return Ok(selected);
        }
        let sample = self.sample;
        let mut residuals = self.residuals.clone();
        let min_gain = residuals.iter().map(Residuals::mean_square).sum::<f64>() / residuals.len() as f64;
        let mut queue: Vec<(f64, usize)> = Vec::new();
        let score = |at: usize| Ok((proposals[at].gain(sample, &residuals), at));
        let enqueue = |entry: (f64, usize)| {
            queue.push(entry);
            Ok(())
        };
        map_ordered(
            0..proposals.len(),
            CANDIDATES_PER_THREAD,
            || self.rows.check_interrupt(),
            score,
            enqueue,
        )?;
        queue.retain(|(gain, _)| *gain > min_gain);

        // A selection mostly lowers the other gains, so only the proposals that seem best are scored again.
        while selected.len() < limit && !queue.is_empty() {
            self.rows.check_interrupt()?;
            queue.shared_sort_by(|a, b| a.0.total_cmp(&b.0));
            let mut best = None;
            let mut best_gain = min_gain;
            for (gain, at) in queue.iter_mut().rev().take(MAX_RESCORED) {
                if *gain <= best_gain {
                    break;
                }
                *gain = proposals[*at].gain(sample, &residuals);
                if *gain > best_gain {
                    best_gain = *gain;
                    best = Some(*at);
                }
            }
            queue.retain(|(gain, at)| *gain > min_gain && Some(*at) != best);
            let Some(at) = best else { continue };
            let proposal = &proposals[at];
            let partition = proposal.partition(sample);
            for output in &mut residuals[proposal.outputs(sample)] {
                output.absorb(&partition, SELECTION_STEP);
            }
            selected.push(proposal.to_generated(sample));
        }
        Ok(selected)
    }
}
