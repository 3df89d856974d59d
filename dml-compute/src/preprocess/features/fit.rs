//! Builds a pipeline with derived columns from the survey's plan and the statistics of a split.
//!
//! A value's mean target is shrunk toward the overall mean (Micci-Barreca 2001, "A preprocessing scheme for
//! high-cardinality categorical attributes"). It is stored as a difference from that mean: in standard deviations of a
//! numeric target, and in log-odds of a class. The sum over the words of a text is then a naive Bayes score.

use std::cmp::Reverse;

use dml_core::ColumnType;

use super::{
    Derived, FeatureLimits, FeaturePlan, FoldStatistics, LookupTable, TargetEncoding, Vocabulary,
    calendar::{Calendar, Form, Part},
    class_order::order_by_classes,
    plan::{Grouping, Role},
    reweight::reweight,
    statistics::SumTable,
    words::WordFeatures,
};
use crate::{
    algorithm::Encoding,
    error::WorkError,
    learner::INNER_FOLDS,
    preprocess::{
        pipeline::{
            FeatureEncoding, MAX_INFORMATIVE_ONE_HOT, MAX_ONE_HOT, ONE_HOT_BUDGET, Pipeline, basic_columns,
            presence,
        },
        prepare::{Profile, TargetStats},
    },
};

/// The weight, in occurrences, of the overall mean in the mean of a category and of a word.
pub(super) const CATEGORY_SMOOTHING: f64 = 10.0;
const WORD_SMOOTHING: f64 = 3.0;

/// Word scores are multiples of the inverse of this, so that their sum is exact in any order.
const WORD_SCORE_STEPS: f64 = 65_536.0;

/// The least number of training rows of a category with its own ordinal code, and with its own one-hot column.
const MIN_CODE_ROWS: f64 = 50.0;
pub(crate) const MIN_ONE_HOT_ROWS: f64 = 3.0;
const MAX_CODES: usize = 253;

/// The least count of a value that occurs at all. A weighted row may count as less than 1.
const ANY_ROWS: f64 = f64::MIN_POSITIVE;

/// The least number of occurrences of a word with its own column.
const MIN_COUNTED_OCCURRENCES: f64 = 10.0;

/// The least number of rows for each calendar column of a linear model.
const ROWS_PER_CALENDAR_COLUMN: u64 = 40;

/// Returns the pipeline of the model, and the one that encodes its training rows out of fold if that differs.
pub(crate) fn fit_pipelines(
    profile: &Profile,
    plan: &FeaturePlan,
    statistics: &FoldStatistics,
    encoding: Encoding,
) -> Result<(Pipeline, Option<Pipeline>), WorkError> {
    statistics.check(plan, profile)?;
    let fitter = |excluded| Fitter { profile, plan, statistics, encoding, excluded };
    let model = fitter(&[None]).pipeline()?;
    if statistics.tables.is_empty() {
        return Ok((model, None));
    }
    let folds: [_; INNER_FOLDS] = std::array::from_fn(Some);
    Ok((model, Some(fitter(&folds).pipeline()?)))
}

struct Fitter<'a> {
    profile: &'a Profile,
    plan: &'a FeaturePlan,
    statistics: &'a FoldStatistics,
    encoding: Encoding,
    /// The fold that each matrix of a lookup table leaves out.
    excluded: &'a [Option<usize>],
}

/// The sums of one grouping over all training rows.
struct Totals<'a> {
    table: &'a SumTable,
    stride: usize,
    /// The occurrences of each slot.
    counts: Vec<f64>,
    /// The mean of each output over all occurrences.
    means: Vec<f64>,
}

impl<'a> Totals<'a> {
    fn new(table: &'a SumTable, slots: usize, stride: usize) -> Self {
        let mut totals = Self { table, stride, counts: Vec::new(), means: Vec::new() };
        totals.counts = (0..slots).map(|slot| totals.sums(slot, None)[0]).collect();
        let mut all = vec![0.0; stride];
        (0..slots).for_each(|slot| table.add_to(slot, None, &mut all));
        totals.means = all[1..].iter().map(|sum| sum / all[0].max(ANY_ROWS)).collect();
        totals
    }

    fn sums(&self, slot: usize, excluded: Option<usize>) -> Vec<f64> {
        let mut sums = vec![0.0; self.stride];
        self.table.add_to(slot, excluded, &mut sums);
        sums
    }

    /// Returns the first `known` slots that occur at least `min_count` times, ascending.
    fn occurring(&self, known: usize, min_count: f64) -> Vec<usize> {
        (0..known).filter(|slot| self.counts[*slot] >= min_count).collect()
    }

    /// Returns the `limit` most frequent of `slots`, ascending.
    fn most_frequent(&self, mut slots: Vec<usize>, limit: usize) -> Vec<usize> {
        slots.sort_by_key(|slot| Reverse(self.counts[*slot] as u64));
        slots.truncate(limit);
        slots.sort_unstable();
        slots
    }
}

impl Fitter<'_> {
    fn pipeline(&self) -> Result<Pipeline, WorkError> {
        let mut columns = basic_columns(self.profile, self.encoding)?;
        let weights: Vec<f64> = self.statistics.sample_weights.values().copied().collect();
        reweight(&mut columns, self.profile, &weights, self.encoding);
        order_by_classes(&mut columns, self.profile, &weights);
        let mut derived = vec![Vec::new(); columns.len()];
        for (feature, (_, role)) in &self.plan.roles {
            let column = &mut columns[*feature];
            match role {
                Role::IntegerIdentifier | Role::TextIdentifier { has_missing: false } => {
                    column.code = FeatureEncoding::Ignored { reason: "is an identifier".into() };
                }
                Role::TextIdentifier { has_missing: true } | Role::Text { .. } => {
                    column.code = presence(self.encoding)
                }
                Role::Date { parts, .. } => derived[*feature].extend(self.calendar(parts, column.r#type)),
            }
        }
        for ((feature, grouping), table) in self.plan.groupings().into_iter().zip(&self.statistics.tables) {
            let totals = Totals::new(table, grouping.slots(), self.statistics.stride());
            derived[feature].extend(match grouping {
                Grouping::Values(vocabulary @ Vocabulary::Categories(categories)) => {
                    let (code, one_hot) = self.frequent_categories(categories, &totals);
                    columns[feature].code = code;
                    self.target_encoding(vocabulary, &totals, &one_hot)
                }
                Grouping::Values(vocabulary @ Vocabulary::Times { .. }) => {
                    self.target_encoding(vocabulary, &totals, &[])
                }
                Grouping::Words(words) => Some(self.word_features(words, &totals)),
            });
        }
        // A date may be constant in the training rows of this split.
        derived
            .iter_mut()
            .zip(&columns)
            .filter(|(_, column)| column.code.width() == 0)
            .for_each(|(all, _)| all.clear());
        Pipeline::from_parts(columns, derived)
    }

    fn calendar(&self, parts: &[Part], r#type: ColumnType) -> Option<Derived> {
        let fits = |form: &Form, part| self.plan.rows >= ROWS_PER_CALENDAR_COLUMN * form.width(part) as u64;
        let form = |part| match (self.encoding, part) {
            (Encoding::Codes, Part::Hour) => None,
            (Encoding::Codes, _) => Some(Form::Number),
            (Encoding::Dense, Part::Month | Part::Weekday | Part::Hour) => {
                [Form::OneHot, Form::Cyclic].into_iter().find(|form| fits(form, part))
            }
            // The date itself is a large count, next to which indicators would have no effect.
            (Encoding::Dense | Encoding::Counts, _) => None,
        };
        let parts: Vec<_> = parts.iter().filter_map(|part| Some((*part, form(*part)?))).collect();
        (!parts.is_empty())
            .then_some(Derived::Calendar(Calendar { has_time: r#type == ColumnType::DateTime, parts }))
    }

    /// Returns the basic encoding of the frequent categories, and the slots that have a one-hot column.
    fn frequent_categories(&self, categories: &[String], totals: &Totals) -> (FeatureEncoding, Vec<usize>) {
        let known = categories.len();
        let names = |slots: &[usize]| slots.iter().map(|slot| categories[*slot].clone()).collect();
        if self.encoding == Encoding::Codes {
            let kept = totals.most_frequent(totals.occurring(known, MIN_CODE_ROWS), MAX_CODES);
            let first_output =
                |slot: &usize| self.effects(totals, &totals.sums(*slot, None), CATEGORY_SMOOTHING).next();
            // The rare categories share the code of an average one.
            let effects: Vec<f64> =
                kept.iter().map(|slot| first_output(slot).unwrap_or(0.0)).chain([0.0]).collect();
            let mut order: Vec<usize> = (0..effects.len()).collect();
            order.sort_by(|a, b| effects[*a].total_cmp(&effects[*b]));
            let mut places = vec![0; order.len()];
            (0..).zip(order).for_each(|(place, at)| places[at] = place);
            let other = places.pop();
            return (FeatureEncoding::Places { categories: names(&kept), places, other }, Vec::new());
        }
        let features = self.plan.text_features().count().max(1);
        let higher_limit = (ONE_HOT_BUDGET / features).clamp(MAX_ONE_HOT, MAX_INFORMATIVE_ONE_HOT);
        let frequent = totals.occurring(known, MIN_ONE_HOT_ROWS);
        // More columns are worth their cost only if they make the target encoding all but unnecessary.
        let limit = if frequent.len() <= higher_limit { higher_limit } else { MAX_ONE_HOT };
        let mut kept = totals.most_frequent(frequent, limit);
        let other = kept.is_empty() || totals.occurring(known + 1, ANY_ROWS).len() > kept.len();
        let blank = totals.counts[known + 1] > 0.0;
        let code = FeatureEncoding::OneHot { categories: names(&kept), other, blank };
        kept.push(known + 1);
        (code, kept)
    }

    /// Returns the target encoding, and for trees the frequency encoding, of the values that occur in training.
    ///
    /// The slots in `one_hot` are encoded as 0. Within one category, the out-of-fold mean falls as the fold's own
    /// targets rise, so a linear model that also had the category's column would learn the opposite of its effect.
    fn target_encoding(
        &self,
        vocabulary: &Vocabulary,
        totals: &Totals,
        one_hot: &[usize],
    ) -> Option<Derived> {
        let other = vocabulary.known();
        let kept = totals.occurring(other, ANY_ROWS);
        let has_frequency = self.encoding == Encoding::Codes;
        let mut names = self.output_names("target");
        names.extend(has_frequency.then(|| "frequency".into()));
        if matches!(vocabulary, Vocabulary::Times { unit: 2.., .. }) {
            names.iter_mut().for_each(|name| name.insert_str(0, "day_"));
        }
        let is_encoded = |slot: &usize| one_hot.binary_search(slot).is_err();
        if names.is_empty()
            || !kept.iter().chain([&other]).any(|slot| is_encoded(slot) && totals.counts[*slot] > 0.0)
        {
            return None;
        }
        let mut values = Vec::with_capacity(self.excluded.len() * (kept.len() + 2) * names.len());
        for excluded in self.excluded {
            let scale = if excluded.is_some() { INNER_FOLDS as f64 / (INNER_FOLDS - 1) as f64 } else { 1.0 };
            for slot in kept.iter().copied().chain([other, other + 1]) {
                let mut sums = totals.sums(slot, *excluded);
                let frequency = if slot == other { 0.0 } else { sums[0] * scale };
                // A value that the other folds lack is encoded as an unseen value will be.
                if slot < other && sums[0] == 0.0 {
                    sums = totals.sums(other, *excluded);
                }
                let effects = self.effects(totals, &sums, CATEGORY_SMOOTHING);
                values.extend(effects.map(|effect| if is_encoded(&slot) { effect as f32 } else { 0.0 }));
                values.extend(has_frequency.then_some(frequency as f32));
            }
        }
        let is_truncated = totals.counts[other] > 0.0;
        let table = LookupTable { names, values };
        Some(Derived::Target(TargetEncoding {
            vocabulary: vocabulary.select(&kept),
            is_truncated,
            table,
            index: Default::default(),
        }))
    }

    fn word_features(&self, words: &[String], totals: &Totals) -> Derived {
        let kept = totals.occurring(words.len(), ANY_ROWS);
        let names = self.output_names("score");
        let mut values = Vec::with_capacity(self.excluded.len() * (kept.len() + 1) * names.len());
        for excluded in self.excluded {
            for slot in &kept {
                let sums = totals.sums(*slot, *excluded);
                let effects = self.effects(totals, &sums, WORD_SMOOTHING);
                values.extend(
                    effects.map(|effect| ((effect * WORD_SCORE_STEPS).round() / WORD_SCORE_STEPS) as f32),
                );
            }
            values.extend(names.iter().map(|_| 0.0));
        }

        // Rank the words by their chi-square statistic, up to a constant factor.
        let association = |slot: usize| {
            let sums = totals.sums(slot, None);
            let is_class = self.statistics.classes.is_some();
            let terms = sums[1..].iter().zip(&totals.means).map(|(sum, mean)| {
                let excess = sum - sums[0] * mean;
                excess * excess / (sums[0] * if is_class { mean.max(f64::MIN_POSITIVE) } else { 1.0 })
            });
            terms.sum::<f64>()
        };
        let frequent = (0..).zip(&kept).filter(|(_, slot)| totals.counts[**slot] >= MIN_COUNTED_OCCURRENCES);
        let mut ranked: Vec<(u32, f64)> = frequent.map(|(at, slot)| (at, association(*slot))).collect();
        ranked.sort_by(|a, b| b.1.total_cmp(&a.1));
        let (in_trees, elsewhere) = FeatureLimits::COUNTED_WORDS;
        ranked.truncate(if self.encoding == Encoding::Codes { in_trees } else { elsewhere });
        let mut counted: Vec<u32> = ranked.into_iter().map(|(at, _)| at).collect();
        counted.sort_unstable();

        let mean_length = totals.counts.iter().sum::<f64>() / self.profile.rows().max(1) as f64;
        let length_scale = if self.encoding == Encoding::Codes { 1.0 } else { 1.0 / mean_length.max(1.0) };
        let words = kept.iter().map(|slot| words[*slot].clone()).collect();
        Derived::Words(WordFeatures { words, length_scale, scores: LookupTable { names, values }, counted })
    }

    /// Returns a column name for each of [`Self::effects`].
    fn output_names(&self, prefix: &str) -> Vec<String> {
        match &self.statistics.classes {
            _ if self.encoding == Encoding::Counts => Vec::new(),
            Some(classes) => classes.iter().map(|class| format!("{prefix}={class}")).collect(),
            None => vec![prefix.into()],
        }
    }

    /// Returns the difference between the smoothed mean of each output and its overall mean. Counts cannot be negative,
    /// so that encoding has none.
    fn effects(&self, totals: &Totals, sums: &[f64], smoothing: f64) -> impl Iterator<Item = f64> {
        let outputs = if self.encoding == Encoding::Counts { 0 } else { totals.means.len() };
        let log_odds = |share: f64| libm::log(share / (1.0 - share));
        sums[1..].iter().zip(&totals.means).take(outputs).map(move |(sum, mean)| {
            let shift = (sum - sums[0] * mean) / (sums[0] + smoothing);
            let effect = match &self.profile.targets {
                TargetStats::Numbers(moments) => shift / moments.std(),
                TargetStats::Classes(_) => log_odds(mean + shift) - log_odds(*mean),
            };
            // A class may have no training rows.
            if effect.is_finite() { effect } else { 0.0 }
        })
    }
}
