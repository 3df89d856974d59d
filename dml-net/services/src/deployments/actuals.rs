//! Adding actual values to a deployed forecaster. They need no log, because each version holds its own forecast.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Read,
    sync::Arc,
};

use dml_compute::{
    forecast::ForecastSummary,
    model::{
        PredictError,
        actuals::{BIAS, NAIVE_MASE, TableErrors},
        comparison::forecast_bytes,
    },
    table::{ChunkSpool, InputSignature, ReadOptions, RowDecoder},
};
use dml_core::{
    Digest, ErrorCode, Metric, Note,
    ledger::{Deployment, Key, Namespace, Selector},
};
use dml_net_protocol::{
    format::counted,
    problem::Problem,
    view::{OutcomesQuery, OutcomesView},
};
use dml_net_worker::serving::LoadedModel;
use tokio::runtime::Handle;

use super::{
    actual_scores::{ActualScores, VersionErrors},
    forecast_comparison::StoredComparison,
    outcomes::{SPOOL_BYTES, read_rows},
    status::{self, if_found},
};
use crate::{
    Context,
    content::ContentReader,
    datasets::{model_reader::ModelReader, wide_table},
    ledger::UserLedger,
    lookup::internal_error,
    models::model_loader::load,
    registry::versions::version_view,
};

/// The number of the latest versions that a table scores.
const MAX_VERSIONS: usize = 32;

/// The memory for the actual value of one series and step, and for its forecast.
const SLOT_BYTES: u64 = 128;

/// A registered forecaster.
pub(super) struct Version {
    /// `NAME@NUMBER`.
    pub(super) name: String,
    pub(super) digest: Digest,
    pub(super) blob: Digest,
}

impl Version {
    /// Returns `None` if the version has been purged, or is no forecaster.
    pub(super) async fn find(
        ledger: &UserLedger,
        deployment: &Key,
        name: String,
    ) -> Result<Option<Self>, Problem> {
        let Some((model, number)) = name.rsplit_once('@') else { return Ok(None) };
        let key = ledger.key(Namespace::Model, &format!("{}:{model}", deployment.owner()))?;
        let selector = Selector::Number(number.parse().map_err(internal_error)?);
        let Some(item) = if_found(ledger.get(key, selector).await)? else { return Ok(None) };
        let view = version_view(&item, "")?;
        if !view.lineage.model_kind().capabilities().forecasts {
            return Ok(None);
        }
        let blob = ContentReader::open(&ledger.cx, &item).await?.model_blob()?;
        Ok(Some(Self { name, digest: view.digest, blob }))
    }
}

/// Scores the versions of a deployment that serves a forecaster.
pub(super) struct ActualsTable {
    cx: Context,
    key: Key,
    deployment: Deployment,
    query: OutcomesQuery,
    pub(super) working_bytes: u64,
    serving: Arc<LoadedModel>,
}

impl ActualsTable {
    pub(super) async fn new(
        ledger: &UserLedger,
        key: Key,
        deployment: Deployment,
        query: OutcomesQuery,
    ) -> Result<Self, Problem> {
        let name = deployment.serving.as_ref().map(ToString::to_string).unwrap_or_default();
        let version = Version::find(ledger, &key, name).await?;
        let version = version.ok_or_else(|| status::undeployed(&key, ledger.own()))?;
        let serving = load(&ledger.cx, version.blob).await?;
        let mut working_bytes = SLOT_BYTES * serving.forecast_summary().map_or(0, forecast_count);
        if deployment.canary.is_some() || deployment.shadow.is_some() {
            working_bytes += 2 * serving.forecast_summary().map_or(0, forecast_bytes);
        }
        Ok(Self { cx: ledger.cx.clone(), key, deployment, query, working_bytes, serving })
    }

    /// Reads a table as the serving version does, and stores the errors of each version on it. Blocks.
    pub(super) fn add(
        &self,
        ledger: &UserLedger,
        options: ReadOptions,
        body: impl Read,
        is_json: bool,
    ) -> Result<OutcomesView, Problem> {
        let runtime = Handle::current();
        let (mut spool, mut notes) = self.read(options, body, is_json)?;
        let stored = runtime.block_on(ActualScores::load(&self.cx, &self.key))?;
        let serving = self.deployment.serving.as_ref().map(ToString::to_string);
        let mut scored = Vec::new();
        let mut champion = None;
        // The serving version comes first, so that its wording of a note is kept.
        for name in self.version_names(&stored).into_iter().rev() {
            let Some(version) = runtime.block_on(Version::find(ledger, &self.key, name))? else { continue };
            let model = runtime.block_on(load(&self.cx, version.blob))?;
            let Some(summary) = model.forecast_summary() else { continue };
            let is_serving = serving.as_ref() == Some(&version.name);
            let errors = match self.score(&model, &mut spool) {
                Err(problem) if !is_serving && problem.status < 500 => {
                    let message =
                        format!("{} cannot be scored on this table: {}", version.name, problem.detail);
                    notes.push(Note::warning("version-not-scored", message));
                    continue;
                }
                errors => errors?,
            };
            if let Some(gap) = errors.history_gap.filter(|_| is_serving && self.query.require_history) {
                let table = self.query.dataset.as_deref().unwrap_or("the table");
                let detail = format!(
                    "{table} is not the whole history, because {gap}: give a table with all rows, or remove require_history"
                );
                return Err(Problem::of(ErrorCode::BadForecast, detail));
            }
            for note in errors.notes {
                if (is_serving || note.warning) && notes.iter().all(|other| other.code != note.code) {
                    notes.push(note);
                }
            }
            let mut comparison = None;
            if let Some(champion) =
                champion.as_ref().filter(|_| self.is_on_trial(&version) && !errors.steps.is_empty())
            {
                let versions = [(champion, &*self.serving), (&version, &*model)];
                match StoredComparison::compute(versions, &mut spool, self.query.column.as_deref()) {
                    Err(problem) if problem.status < 500 => {
                        let message = format!(
                            "{} is not compared with {}: {}",
                            version.name, champion.name, problem.detail
                        );
                        notes.push(Note::warning("not-compared", message));
                    }
                    compared => comparison = Some(compared?),
                }
            }
            scored.push(VersionErrors {
                model: version.name.clone(),
                digest: version.digest,
                forecasts: forecast_count(summary),
                expected: expected(summary),
                steps: errors.steps,
                comparison,
            });
            if is_serving {
                champion = Some(version);
            }
        }
        scored.reverse();
        let kept = keep_fuller_steps(&stored, &mut scored);
        notes.extend(shrinkage_warning(&stored, &scored));
        let outcomes = count_values(&scored);
        if let Some(ForecastSummary { from, until, .. }) =
            self.serving.forecast_summary().filter(|_| outcomes == 0 && kept.is_none())
        {
            let message = format!(
                "nothing is scored, because the table completes no step of the forecast from {from} to {until}"
            );
            notes.push(Note::warning("no-actuals", message));
        }
        notes.extend(kept);
        runtime.block_on(stored.store(&self.cx, &self.key, scored))?;
        Ok(OutcomesView { outcomes, notes })
    }

    fn read(
        &self,
        options: ReadOptions,
        body: impl Read,
        is_json: bool,
    ) -> Result<(ChunkSpool, Vec<Note>), Problem> {
        let own_time = self.serving.forecast_summary().map(|summary| &summary.time);
        if let Some((given, own)) = self.query.time.as_ref().zip(own_time).filter(|(given, own)| given != own)
        {
            let detail =
                format!("a forecaster finds the times in {own:?}, not in {given:?}: rename the column");
            return Err(Problem::of(ErrorCode::BadQuery, detail));
        }
        let reader = Handle::current().block_on(ModelReader::new(&self.cx, &[&self.serving]))?;
        let mut signature = InputSignature::clone(&reader.signature);
        if let Some((target, column)) = signature.outcomes.first_mut().zip(self.query.column.as_ref()) {
            target.name.clone_from(column);
        }
        let mut spool = ChunkSpool::within(SPOOL_BYTES);
        let time = reader.forecast.as_ref().map(|columns| columns.time.clone());
        let table = RowDecoder::new(signature, options).reader().accepting_periods_for(time);
        let mut notes = read_rows(table, body, is_json, &mut spool)?;
        if let Some(mut wanted) = reader.forecast.as_deref().cloned() {
            wanted.target = self.query.column.clone().unwrap_or(wanted.target);
            let long = ChunkSpool::within(SPOOL_BYTES);
            notes.extend(
                wide_table::lengthen_spool(&mut spool, long, &wanted)?
                    .into_iter()
                    .filter(|note| note.warning),
            );
        }
        Ok((spool, notes))
    }

    /// Returns `true` if a version is the canary or the shadow.
    fn is_on_trial(&self, version: &Version) -> bool {
        let canary = self.deployment.canary.iter().map(|(model, _)| model);
        canary.chain(&self.deployment.shadow).any(|model| model.to_string() == version.name)
    }

    /// Returns the latest versions that have been scored or deployed, with the serving one last.
    fn version_names(&self, stored: &ActualScores) -> Vec<String> {
        let deployment = &self.deployment;
        let mut names = Vec::from_iter(stored.versions.iter().map(|version| version.model.clone()));
        let canary = deployment.canary.iter().map(|(model, _)| model);
        for model in
            deployment.history.iter().chain(canary).chain(&deployment.shadow).chain(&deployment.serving)
        {
            let name = model.to_string();
            names.retain(|other| *other != name);
            names.push(name);
        }
        names.split_off(names.len().saturating_sub(MAX_VERSIONS))
    }

    fn score(&self, model: &LoadedModel, spool: &mut ChunkSpool) -> Result<TableErrors, Problem> {
        let feature_set = Handle::current().block_on(ModelReader::new(&self.cx, &[model]))?.feature_set;
        let mut derived = ChunkSpool::within(SPOOL_BYTES);
        if let Some(feature_set) = &feature_set {
            let mut rows_before = 0;
            for chunk in spool.chunks() {
                let chunk = chunk?;
                let rows = feature_set.apply(&chunk, rows_before)?;
                dml_compute::table::ChunkSink::push(&mut derived, rows).map_err(internal_error)?;
                rows_before += chunk.num_rows() as u64;
            }
        }
        let rows = if feature_set.is_some() { &mut derived } else { spool };
        let column = self.query.column.as_ref().unwrap_or(&model.model().target);
        Ok(model
            .errors_on_actuals(&mut rows.chunks().map(|chunk| chunk.map_err(PredictError::from)), column)?)
    }
}

fn forecast_count(summary: &ForecastSummary) -> u64 {
    summary.series_count * u64::from(summary.horizon)
}

/// Returns the metrics of a backtest under the names of the live ones.
fn expected(summary: &ForecastSummary) -> BTreeMap<String, f64> {
    let Some(backtest) = &summary.backtest else { return BTreeMap::new() };
    let mut metrics = backtest.metrics.values.clone();
    metrics.extend(backtest.bias.map(|bias| (BIAS.into(), bias)));
    metrics.extend(
        backtest.seasonal_naive.values.get(Metric::Mase.name()).map(|mase| (NAIVE_MASE.into(), *mase)),
    );
    metrics
}

/// Counts the values by series and time, each once however many versions have forecast it.
fn count_values(versions: &[VersionErrors]) -> u64 {
    let mut counts = BTreeMap::<&str, u64>::new();
    for step in versions.iter().flat_map(|version| &version.steps) {
        let count = counts.entry(&step.time).or_default();
        *count = step.sums.count.max(*count);
    }
    counts.values().sum()
}

/// Leaves out the times for which the table has under half as many rows as are stored, and returns a warning about them. A few
/// late rows, such as returns, make a table span periods that it does not cover.
fn keep_fuller_steps(stored: &ActualScores, versions: &mut [VersionErrors]) -> Option<Note> {
    let mut times = BTreeSet::new();
    let mut example = None;
    for version in &*versions {
        for step in &version.steps {
            if let Some(earlier) =
                stored.earlier(version, step.step).filter(|earlier| 2 * step.rows < earlier.rows)
            {
                times.insert(step.time.clone());
                example.get_or_insert_with(|| {
                    format!("{} instead of {} for {}", step.rows, earlier.rows, step.time)
                });
            }
        }
    }
    let mut message = format!(
        "kept the earlier scores of {}, for which the table has under half as many rows, such as {}; to correct a period, \
         add all its rows",
        counted(times.len() as u64, "period"),
        example?
    );
    // This includes a version that has no earlier scores, and the comparison, which covers all steps.
    for version in versions {
        let count = version.steps.len();
        version.steps.retain(|step| !times.contains(&step.time));
        if version.steps.len() < count && version.comparison.take().is_some() {
            message += &format!("; {} is not compared on this table", version.model);
        }
    }
    Some(Note::warning("actuals-kept", message))
}

/// Warns if a table replaces the values of a step by fewer.
fn shrinkage_warning(stored: &ActualScores, versions: &[VersionErrors]) -> Option<Note> {
    let mut steps = versions.iter().flat_map(|version| version.steps.iter().map(move |step| (version, step)));
    steps.find_map(|(version, step)| {
        let earlier =
            stored.earlier(version, step.step).filter(|earlier| earlier.sums.count > step.sums.count)?;
        let message = format!(
            "the table has {} for {}, and replaces {}; to keep the others, add a table with all series",
            counted(step.sums.count, "value"),
            step.time,
            earlier.sums.count
        );
        Some(Note::warning("partial-actuals", message))
    })
}
