//! Compares two versions of a deployment on the logged queries that one answered and the other mirrored.
//!
//! The interval of each metric's difference is a paired jackknife over blocks of IDs. There is no verdict if the outcomes
//! are too few, have almost only one class, or are ambiguous in over a tenth of the rows.

use std::collections::BTreeMap;

use dml_compute::metrics::{LiveTally, ModelObjective, PAIRED_BLOCKS, paired_differences};
use dml_core::{
    ErrorCode, Note, Scope,
    ledger::{Deployment, Key, ModelVersion, Namespace},
};
use dml_net_protocol::{
    compile_once,
    format::counted,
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
    class_index::ClassIndex,
    deployment_log::DeploymentLog,
    forecast_comparison::{Forecasters, LoggedPanel, PanelComparison},
    join::{Join, JoinOptions, update},
    log_outputs::{Outputs, Side, strings, text},
    outcome_index::{JoinedBatch, Match},
    positive_class,
    review::Review,
    status::{self, own_key, parse_version},
};
use crate::{
    Requester,
    audit::time_range,
    datasets::training_rows::{TrainingLabel, TrainingRows},
    ledger::UserLedger,
    lookup::internal_error,
};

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
        let key = own_key(&ledger, Namespace::Deployment, name)?;
        let deployment = status::deployment(&ledger, &key, false).await?.deployment;
        let mut hold = None;
        if let Ok([_, challenger]) = versions(&key, &deployment, query) {
            let mut trials = deployment.canary.iter().map(|(canary, _)| canary).chain(&deployment.shadow);
            if let Some(version) = trials.find(|version| version.to_string() == challenger) {
                hold = Box::pin(Review { ledger: &ledger, key: &key }.hold(&deployment, version)).await?;
            }
        }
        let mut view = Box::pin(Self::compare_outcomes(ledger, key, deployment, query)).await?;
        let note = |reason| {
            Note::warning(VersionComparison::HELD, format!("no workflow promotes this challenger: {reason}"))
        };
        view.notes.extend(hold.map(note));
        Ok(view)
    }

    async fn compare_outcomes(
        ledger: UserLedger,
        key: Key,
        deployment: Deployment,
        query: &VersionComparisonQuery,
    ) -> Result<VersionComparison, Problem> {
        let versions = versions(&key, &deployment, query);
        // Forecasters are compared on their actual values if there are any, which needs no log. Otherwise they use the
        // log, if there is one.
        let mut panel = None;
        if let Ok(versions) = &versions
            && let Some(forecasters) = Forecasters::find(&ledger, &key, versions.clone()).await?
        {
            let mut compared = forecasters.on_actuals(&ledger, &key).await?;
            if compared.outcomes > 0 || deployment.log.is_none() {
                if query.since.is_some() || query.until.is_some() {
                    let message = "since and until do not apply: the latest table of actual values decides";
                    compared.notes.push(Note::info("compared-steps", message));
                }
                return Ok(compared);
            }
            panel = Some(forecasters.logged_panel(&ledger).await?);
        }
        let log = DeploymentLog::of(&ledger, key, deployment)?;
        let range = time_range(query.since.as_deref(), query.until.as_deref())?;
        let versions = versions?;
        let mut tally = PairTally { panel: panel.clone(), ..PairTally::new(&log, versions.clone()).await? };
        let warning = positive_class::warning(&log, &versions, "refer to the former here").await?;
        // A forecaster answers only for times after its history.
        let training_rows = if panel.is_some() { Vec::new() } else { training_rows(&log, &versions).await? };
        let options = JoinOptions { training_rows, ..JoinOptions::default() };
        let mut join = Join::new(&log, LogPart::Shadow, range, options).await?;
        // The first pass leaves out the rows with the inputs of a training row, and measures each class's delay.
        tally.add(&mut join).await?;
        // Known inputs with new labels are no training rows, but the same customers or machines at another time.
        let keeps_known_inputs = tally.relabeled > tally.trained / 100;
        let known_inputs = keeps_known_inputs.then(|| {
            let message = format!(
                "the metrics include {} with the inputs of a training row, because {} of them have another label: if those are corrections, the rows favor the version that was trained on them",
                counted(tally.trained, "row"),
                tally.relabeled
            );
            Note::warning("training-rows", message)
        });
        let until_ms = join.fair_until_ms();
        // Both corrections are known only after a whole pass, so tally the same rows again from the start.
        if keeps_known_inputs || until_ms.is_some() {
            tally = PairTally { keeps_known_inputs, panel, ..PairTally::new(&log, versions).await? };
            join.end_at(until_ms.unwrap_or(i64::MAX));
            join.rewind();
            tally.add(&mut join).await?;
        }
        // Add the owner only after the last pass, which matches the versions by their names in the log.
        if log.key.owner() != ledger.own() {
            tally.versions = tally.versions.map(|version| format!("{}:{version}", log.key.owner()));
        }
        let by_panel = match tally.panel.take() {
            Some(panel) => Some(panel.compare(&log, range).await?),
            None => None,
        };
        let mut view =
            tokio::task::spawn_blocking(move || tally.into_view(by_panel)).await.map_err(internal_error)?;
        view.notes.extend(warning.into_iter().chain(known_inputs));
        view.notes.extend(join.counts().warnings());
        Ok(view)
    }
}

/// Returns the champion and the challenger, as the log names them.
fn versions(
    key: &Key,
    deployment: &Deployment,
    query: &VersionComparisonQuery,
) -> Result<[String; 2], Problem> {
    let missing =
        "the deployment has no canary or shadow: deploy one, or name an earlier one as the challenger";
    let choose = |given: Option<&str>, default: Option<&ModelVersion>| match given {
        Some(given) => parse_version(key, given),
        None => default.map(ToString::to_string).ok_or_else(|| Problem::not_found(missing)),
    };
    let canary = deployment.canary.as_ref().map(|(canary, _)| canary);
    Ok([
        choose(query.champion.as_deref(), deployment.serving.as_ref())?,
        choose(query.challenger.as_deref(), canary.or(deployment.shadow.as_ref()))?,
    ])
}

/// Indexes the rows on which the versions were trained, where they are known.
async fn training_rows(log: &DeploymentLog, versions: &[String]) -> Result<Vec<TrainingRows>, Problem> {
    let mut all = Vec::new();
    for version in versions {
        let Some(dataset) = log.lineage(version).await?.and_then(|lineage| lineage.dataset) else { continue };
        let contract = log.contract(version).await?.unwrap_or_default();
        let used = contract.columns.iter().filter(|column| !column.is_unused);
        let mut inputs = Vec::from_iter(used.map(|column| column.name.as_str()));
        inputs.retain(|name| !log.settings.exclude.iter().any(|excluded| excluded == name));
        all.extend(TrainingRows::load(&log.cx, dataset, &inputs, &contract.target).await?);
    }
    Ok(all)
}

/// The statistics of two versions. Every array has the champion first.
#[derive(Default)]
struct PairTally {
    versions: [String; 2],
    is_classifier: bool,
    /// The champion's objective, whose loss both get.
    objective: ModelObjective,
    /// The classes of both versions. Of two, the champion's positive one is the second.
    classes: ClassIndex,
    /// The number of those classes, or `None` if a version declares none.
    known_classes: Option<u32>,
    pairs: u64,
    disagreements: u64,
    absolute_differences: f64,
    failures: u64,
    /// The pairs of a regression whose outcome is no number.
    unusable: u64,
    /// The pairs whose outcome is no class of either version.
    strays: u64,
    /// The pairs whose outcome may belong to another query.
    ambiguous: u64,
    /// The pairs with the inputs of a training row, and those of them that have another label.
    trained: u64,
    relabeled: u64,
    keeps_known_inputs: bool,
    /// The pairs with an outcome, by a hash of their IDs.
    blocks: BTreeMap<u64, [LiveTally; 2]>,
    /// The same pairs of two forecasters, whose intervals follow from these instead.
    panel: Option<LoggedPanel>,
    is_quantized: bool,
    omits_rankings: bool,
}

impl PairTally {
    async fn new(log: &DeploymentLog, versions: [String; 2]) -> Result<Self, Problem> {
        let [champion, challenger] = &versions;
        let unknown = |version: &str| Problem::not_found(format!("the registry has no version {version}"));
        let old = log.contract(champion).await?.ok_or_else(|| unknown(champion))?;
        let new = log.contract(challenger).await?.ok_or_else(|| unknown(challenger))?;
        if old.is_classifier != new.is_classifier {
            let detail = format!(
                "only one of {champion} and {challenger} is a classifier: compare versions of one task"
            );
            return Err(Problem::of(ErrorCode::BadQuery, detail));
        }
        let positive = log.lineage(champion).await?.and_then(|lineage| positive_class::of(&old, &lineage));
        let mut classes = ClassIndex::new(&old.classes, positive.as_deref());
        for class in &new.classes {
            classes.index(canonical(class));
        }
        let known_classes = (!old.classes.is_empty() && !new.classes.is_empty()).then(|| classes.count());
        let objective = log.meaning(champion).await?.objective;
        Ok(Self {
            versions,
            is_classifier: old.is_classifier,
            objective,
            classes,
            known_classes,
            ..Self::default()
        })
    }

    async fn add(&mut self, join: &mut Join) -> Result<(), Problem> {
        while let Some(batch) = join.next_batch().await? {
            update(self, move |tally| tally.record(&batch)).await?;
        }
        Ok(())
    }

    /// Returns `true` if an outcome is evidence about the versions, and otherwise counts the reason.
    fn admits(&mut self, outcome: &str, found: Match) -> bool {
        if found.is_ambiguous {
            self.ambiguous += 1;
        } else if self.known_classes.is_some_and(|known| self.classes.index(outcome) >= known) {
            self.strays += 1;
        } else if let Some(label) = found.trained.filter(|_| !self.keeps_known_inputs) {
            self.trained += 1;
            self.relabeled += u64::from(label != TrainingLabel::of(outcome));
        } else {
            return true;
        }
        false
    }

    fn record(&mut self, batch: &JoinedBatch) {
        let served = batch.side(Side::Served);
        let mirrored = batch.side(Side::Own);
        let ids = strings(&batch.rows, ID);
        for row in 0..batch.rows.num_rows() {
            // Either version may have served the query. Put the champion first, and skip the rows of other pairs.
            let mut orders = [[&served, &mirrored], [&mirrored, &served]].into_iter();
            let Some(sides) = orders.find(|sides| self.versions == sides.map(|side| side.model(row))) else {
                continue;
            };
            let outcome = batch.outcome(row).zip(batch.matches[row]);
            let outcome =
                outcome.filter(|(outcome, found)| self.admits(outcome, *found)).map(|(outcome, _)| outcome);
            // The queries of one ID are not independent, so they belong in one block.
            let outcome = outcome.zip(text(ids, row));
            let outcome =
                outcome.map(|(outcome, id)| (outcome, request_ids::key(id)[1] % PAIRED_BLOCKS as u64));
            if self.is_classifier {
                self.record_labels(sides, row, outcome);
            } else {
                let recorded = self.record_values(sides.map(|side| side.value(row)), outcome);
                if let Some((panel, (forecasts, actual))) = self.panel.as_mut().zip(recorded) {
                    panel.record(text(ids, row).unwrap_or_default(), forecasts, actual);
                }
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

    /// Records a regression's pair. The outcome comes with its block. Returns the pair with its outcome, if it has one.
    fn record_values(
        &mut self,
        values: [Option<f64>; 2],
        outcome: Option<(&str, u64)>,
    ) -> Option<([f64; 2], f64)> {
        let [old, new] = self.count(values)?;
        let distance = (new - old).abs();
        self.absolute_differences += distance;
        self.disagreements += u64::from(distance > TOLERANCE * old.abs().max(new.abs()));
        let (outcome, block) = outcome?;
        let Some(truth) = outcome.parse::<f64>().ok().filter(|truth| truth.is_finite()) else {
            self.unusable += 1;
            return None;
        };
        let [champion, challenger] = self.blocks.entry(block).or_default();
        champion.record_value_for(&self.objective, old, truth);
        challenger.record_value_for(&self.objective, new, truth);
        Some(([old, new], truth))
    }

    fn record_labels(&mut self, sides: [&Outputs<'_>; 2], row: usize, outcome: Option<(&str, u64)>) {
        let Some(labels) = self.count(sides.map(|side| side.label(row))) else { return };
        let predicted = labels.map(|label| self.classes.index(&label));
        self.disagreements += u64::from(predicted[0] != predicted[1]);
        let Some((outcome, block)) = outcome else { return };
        let probabilities = sides.map(|side| self.classes.probabilities(side, row));
        let classes = probabilities[0].len().max(probabilities[1].len());
        let truth = self.classes.index(outcome);
        self.classes.count_outcome(truth);
        let tallies = self.blocks.entry(block).or_default();
        for ((tally, predicted), mut probabilities) in tallies.iter_mut().zip(predicted).zip(probabilities) {
            // Metrics depend on the number of classes, so a version gets 0 for those that only the other has.
            if !probabilities.is_empty() {
                probabilities.resize(classes, 0.0);
            }
            tally.record_class(predicted, truth, &probabilities);
        }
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

    fn outcomes(&self) -> u64 {
        self.blocks.values().map(|[champion, _]| champion.rows()).sum()
    }

    /// Returns the reason why the outcomes are no fair sample of the queries.
    fn objection(&self) -> Option<Note> {
        if self.ambiguous > self.outcomes() / 9 {
            let rows = counted(self.ambiguous, "row");
            return Some(Note::warning(
                "not-compared",
                format!("there is no verdict, because the outcomes of {rows} are ambiguous"),
            ));
        }
        let message = "there is no verdict, because nearly all outcomes have the same class: if the other outcomes are implied, add them too";
        (self.outcomes() >= MIN_OUTCOMES && self.classes.has_one_class())
            .then(|| Note::warning("one-class-outcomes", message))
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
                "no logged query has a prediction of both {champion} and {challenger}: send queries while logging is on"
            );
            notes.push(Note::warning("not-compared", message));
        }
        for (code, rows, reason) in [
            ("unusable-outcomes", self.unusable, "whose outcome is no number"),
            ("unknown-class", self.strays, "whose outcome is no class of either version"),
            ("training-rows", self.trained, "on which one of the versions was trained"),
        ] {
            let message = format!("the metrics leave out {} {reason}", counted(rows, "row"));
            notes.extend((rows > 0).then(|| Note::warning(code, message)));
        }
        notes.extend(self.objection());
        if self.is_quantized {
            let state = if self.omits_rankings { "left out" } else { "approximate" };
            let message = format!(
                "ROC AUC and average precision are {state} for this many rows; a shorter time gives exact ones"
            );
            notes.push(Note::info("approximate-ranking", message));
        }
        notes
    }

    fn into_view(self, by_panel: Option<PanelComparison>) -> VersionComparison {
        let outcomes = self.outcomes();
        let is_testable = outcomes >= MIN_OUTCOMES && self.objection().is_none();
        let mut metrics = BTreeMap::new();
        for (name, mut paired) in
            paired_differences(self.blocks.len(), |omitted| self.metrics_without(omitted))
        {
            if let Some(by_panel) = &by_panel {
                // Forecast errors are correlated within a series and a time, which blocks of IDs ignore. Use the
                // panel's interval, or none.
                paired.interval = None;
                paired = by_panel.metrics.get(&name).copied().unwrap_or(paired);
            }
            let [champion, challenger] = paired.values;
            let interval = paired.interval.filter(|_| is_testable);
            let verdict = ComparisonVerdict::of(&name, interval, 0.0);
            metrics.insert(
                name,
                MetricComparison { champion, challenger, difference: paired.difference, interval, verdict },
            );
        }
        let mut notes = self.notes();
        notes.extend(by_panel.and_then(|panel| panel.note));
        let Self { versions: [champion, challenger], pairs, failures, is_classifier, .. } = self;
        let mean = |sum: f64| (pairs > 0).then_some(sum / pairs as f64);
        let disagreement = mean(self.disagreements as f64);
        let mean_absolute_difference = mean(self.absolute_differences).filter(|_| !is_classifier);
        VersionComparison {
            champion,
            challenger,
            pairs,
            outcomes,
            failures,
            disagreement,
            mean_absolute_difference,
            metrics,
            notes,
        }
    }
}
