//! Compares two versions of a deployment on the logged queries that one answered and the other mirrored.

use std::collections::BTreeMap;

use dml_compute::metrics::{LiveTally, PAIRED_BLOCKS, paired_differences};
use dml_core::{ErrorCode, Note, Recipe, Scope, ledger::ModelVersion};
use dml_net_protocol::{
    compile_once,
    format::counted,
    literal,
    problem::Problem,
    view::{ComparisonVerdict, MetricComparison, VersionComparison, VersionComparisonQuery},
};
use dml_net_worker::serving::{
    LogPart,
    log_columns::ID,
    request_ids::{self, canonical},
};

use super::{
    Deployments,
    join::{DeploymentLog, JoinedBatch, Outputs, Side, update},
    log_outputs::{strings, text},
    positive_class,
    status::parse_version,
};
use crate::{Requester, audit::time_range, lookup::internal_error};

/// The relative difference above which two numeric predictions disagree.
const TOLERANCE: f64 = 0.01;

/// With fewer outcomes, a few lucky rows would decide.
const MIN_OUTCOMES: u64 = 30;

/// The most probabilities that are kept for exact ranking metrics. They are sorted once per block.
const MAX_EXACT_SCORES: usize = 200_000;

/// The size of all blocks' histograms at which ranking metrics are given up. It fits into the join's working memory.
const MAX_HISTOGRAM_BINS: usize = 2_000_000;

#[compile_once]
impl Deployments<'_> {
    /// Returns the disagreement of two versions, and a paired test of each metric.
    pub async fn compare(
        &self,
        user: &Requester,
        name: &str,
        query: &VersionComparisonQuery,
    ) -> Result<VersionComparison, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?;
        let log = DeploymentLog::open(&ledger, name).await?;
        let range = time_range(query.since.as_deref(), query.until.as_deref())?;
        let mut tally = PairTally::new(&log, versions(&log, query)?).await?;
        let warning = positive_class::warning(&log, &tally.versions, "refer to the former here").await?;
        let mut join = log.join(LogPart::Shadow, range, false).await?;
        while let Some(batch) = join.next_batch().await? {
            update(&mut tally, move |tally| tally.record(&batch)).await?;
        }
        if log.key.owner() != ledger.own() {
            tally.versions = tally.versions.map(|version| format!("{}:{version}", log.key.owner()));
        }
        let mut view =
            tokio::task::spawn_blocking(move || tally.into_view()).await.map_err(internal_error)?;
        view.notes.extend(warning);
        view.notes.extend(join.reversion_warning());
        Ok(view)
    }
}

/// Returns the champion and the challenger, as the log names them.
fn versions(log: &DeploymentLog, query: &VersionComparisonQuery) -> Result<[String; 2], Problem> {
    let missing =
        "the deployment has no canary or shadow: deploy one, or name an earlier one as the challenger";
    let choose = |given: Option<&str>, default: Option<&ModelVersion>| match given {
        Some(given) => parse_version(&log.key, given),
        None => default.map(ToString::to_string).ok_or_else(|| Problem::not_found(missing)),
    };
    let deployment = &log.deployment;
    let canary = deployment.canary.as_ref().map(|(canary, _)| canary);
    Ok([
        choose(query.champion.as_deref(), deployment.serving.as_ref())?,
        choose(query.challenger.as_deref(), canary.or(deployment.shadow.as_ref()))?,
    ])
}

/// The statistics of two versions. Every array has the champion first.
#[derive(Default)]
struct PairTally {
    versions: [String; 2],
    is_classifier: bool,
    /// The index of each label, for both versions. Of two classes, the champion's positive one is the second.
    labels: BTreeMap<String, u32>,
    pairs: u64,
    disagreements: u64,
    absolute_differences: f64,
    failures: u64,
    /// The pairs of a regression whose outcome is no number.
    unusable: u64,
    /// The pairs with an outcome, by a hash of their IDs.
    blocks: BTreeMap<u64, [LiveTally; 2]>,
    is_quantized: bool,
    omits_rankings: bool,
}

impl PairTally {
    async fn new(log: &DeploymentLog, versions: [String; 2]) -> Result<Self, Problem> {
        let [champion, challenger] = &versions;
        let unknown = |version: &str| Problem::not_found(format!("the registry has no version {version}"));
        let mut old = log.contract(champion).await?.ok_or_else(|| unknown(champion))?;
        let new = log.contract(challenger).await?.ok_or_else(|| unknown(challenger))?;
        if old.is_classifier != new.is_classifier {
            let detail = format!(
                "only one of {champion} and {challenger} is a classifier: compare versions of one task"
            );
            return Err(Problem::of(ErrorCode::BadQuery, detail));
        }
        let lineage = log.lineage(champion).await?;
        let positive = lineage.and_then(|lineage| Recipe::from_params(&lineage.params)?.positive);
        old.classes.sort_by_key(|class| Some(class) == positive.as_ref());
        let mut tally = Self { versions, is_classifier: old.is_classifier, ..Self::default() };
        for class in old.classes.iter().chain(&new.classes) {
            tally.index(canonical(class));
        }
        Ok(tally)
    }

    fn index(&mut self, label: &str) -> u32 {
        let next = self.labels.len() as u32;
        let known = self.labels.get(label).copied();
        known.unwrap_or_else(|| *self.labels.entry(label.into()).or_insert(next))
    }

    fn record(&mut self, batch: &JoinedBatch) {
        let served = batch.side(Side::Served);
        let mirrored = batch.side(Side::Own);
        let ids = strings(&batch.rows, ID);
        for row in 0..batch.rows.num_rows() {
            let mut orders = [[&served, &mirrored], [&mirrored, &served]].into_iter();
            let Some(sides) = orders.find(|sides| self.versions == sides.map(|side| side.model(row))) else {
                continue;
            };
            // Repeated queries share their outcome, so they belong in one block.
            let outcome = batch.outcome(row).zip(text(ids, row));
            let outcome =
                outcome.map(|(outcome, id)| (outcome, request_ids::key(id)[1] % PAIRED_BLOCKS as u64));
            if self.is_classifier {
                self.record_labels(sides, row, outcome);
            } else {
                self.record_values(sides.map(|side| side.value(row)), outcome);
            }
        }
        self.limit_memory();
    }

    /// Counts a pair or a failure, and returns the predictions if there are two.
    fn count<T>(&mut self, [old, new]: [Option<T>; 2]) -> Option<[T; 2]> {
        let old = old?;
        self.failures += u64::from(new.is_none());
        self.pairs += u64::from(new.is_some());
        Some([old, new?])
    }

    /// Records a regression's pair. The outcome comes with its block.
    fn record_values(&mut self, values: [Option<f64>; 2], outcome: Option<(&str, u64)>) {
        let Some([old, new]) = self.count(values) else { return };
        let distance = (new - old).abs();
        self.absolute_differences += distance;
        self.disagreements += u64::from(distance > TOLERANCE * old.abs().max(new.abs()));
        let Some((outcome, block)) = outcome else { return };
        let Some(truth) = outcome.parse::<f64>().ok().filter(|truth| truth.is_finite()) else {
            self.unusable += 1;
            return;
        };
        let [champion, challenger] = self.blocks.entry(block).or_default();
        champion.record_value(old, truth);
        challenger.record_value(new, truth);
    }

    fn record_labels(&mut self, sides: [&Outputs<'_>; 2], row: usize, outcome: Option<(&str, u64)>) {
        let Some(labels) = self.count(sides.map(|side| side.label(row))) else { return };
        self.disagreements += u64::from(labels[0] != labels[1]);
        let Some((outcome, block)) = outcome else { return };
        let probabilities = sides.map(|side| self.probabilities(side, row));
        let classes = probabilities[0].len().max(probabilities[1].len());
        let predicted = labels.map(|label| self.index(&label));
        let truth = self.index(outcome);
        let tallies = self.blocks.entry(block).or_default();
        for ((tally, predicted), mut probabilities) in tallies.iter_mut().zip(predicted).zip(probabilities) {
            // Metrics depend on the number of classes, so a version gets 0 for those that only the other has.
            if !probabilities.is_empty() {
                probabilities.resize(classes, 0.0);
            }
            tally.record_class(predicted, truth, &probabilities);
        }
    }

    /// Returns a row's probabilities by the indices of their labels.
    fn probabilities(&mut self, outputs: &Outputs<'_>, row: usize) -> Vec<f64> {
        let mut probabilities = Vec::new();
        for (class, probability) in outputs.probabilities(row) {
            let index = self.index(class) as usize;
            probabilities.resize(probabilities.len().max(index + 1), 0.0);
            probabilities[index] = probability;
        }
        probabilities
    }

    fn limit_memory(&mut self) {
        let scores: usize = self.blocks.values().flatten().map(LiveTally::exact_scores).sum();
        let bins: usize = self.blocks.values().flatten().map(LiveTally::histogram_bins).sum();
        self.is_quantized |= scores > MAX_EXACT_SCORES;
        self.omits_rankings |= bins > MAX_HISTOGRAM_BINS;
        for tally in self.blocks.values_mut().flatten() {
            if self.omits_rankings {
                tally.omit_rankings();
            } else if self.is_quantized {
                tally.quantize();
            }
        }
    }

    fn metrics_without(&self, omitted: Option<usize>) -> [BTreeMap<String, f64>; 2] {
        [0_usize, 1].map(|side| {
            let mut total = LiveTally::default();
            for (_, block) in self.blocks.values().enumerate().filter(|(at, _)| Some(*at) != omitted) {
                total.merge(block[side].clone());
            }
            total.into_metrics().values
        })
    }

    fn notes(&self) -> Vec<Note> {
        let [champion, challenger] = &self.versions;
        let mut notes = Vec::new();
        if self.failures > 0 {
            let rows = counted(self.failures, "row");
            let message = format!(
                "{challenger} failed on {rows} that {champion} accepts: the shadow view of the log has the errors"
            );
            notes.push(Note::warning("challenger-failed", message));
        } else if self.pairs == 0 {
            let message = format!(
                "no logged query has a prediction of both {champion} and {challenger}: send online requests while logging is on"
            );
            notes.push(Note::warning("not-compared", message));
        }
        if self.unusable > 0 {
            let message =
                format!("the metrics leave out {} whose outcome is no number", counted(self.unusable, "row"));
            notes.push(Note::warning("unusable-outcomes", message));
        }
        if self.is_quantized {
            let state = if self.omits_rankings { "left out" } else { "approximate" };
            let message = format!(
                "ROC AUC and average precision are {state} for this many rows; a shorter time gives exact ones"
            );
            notes.push(Note::info("approximate-ranking", message));
        }
        notes
    }

    fn into_view(self) -> VersionComparison {
        let outcomes: u64 = self.blocks.values().map(|[champion, _]| champion.rows()).sum();
        let mut metrics = BTreeMap::new();
        for (name, paired) in paired_differences(self.blocks.len(), |omitted| self.metrics_without(omitted)) {
            let [champion, challenger] = paired.values;
            let interval = paired.interval.filter(|_| outcomes >= MIN_OUTCOMES);
            let verdict = ComparisonVerdict::of(&name, interval, 0.0);
            metrics.insert(
                name,
                literal!(MetricComparison {
                    champion,
                    challenger,
                    difference: paired.difference,
                    interval,
                    verdict
                }),
            );
        }
        let notes = self.notes();
        let Self { versions: [champion, challenger], pairs, failures, is_classifier, .. } = self;
        let mean = |sum: f64| (pairs > 0).then_some(sum / pairs as f64);
        let disagreement = mean(self.disagreements as f64);
        let mean_absolute_difference = mean(self.absolute_differences).filter(|_| !is_classifier);
        literal!(VersionComparison {
            champion,
            challenger,
            pairs,
            outcomes,
            failures,
            disagreement,
            mean_absolute_difference,
            metrics,
            notes
        })
    }
}
