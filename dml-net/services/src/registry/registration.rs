//! Copies a model into the registry with its lineage, so that the version outlives its training.

use bytes::Bytes;
use dml_compute::{Model, import::python, model::drift::Baseline};
use dml_core::{
    Digest, ErrorCode, Note, Params, RecordKind, Scope, Task,
    ledger::{Annotations, Key, Namespace, Operation},
    training::State,
};
use dml_net_protocol::{
    compile_once,
    ledger::Consistency,
    problem::Problem,
    routes::FILE_PREFIX,
    tensor::TensorSpec,
    view::{Lineage, NamedVersion, NewModelVersion},
};
use dml_net_transport::memory::{MemoryUse, Reservation};
use dml_net_worker::serving::{
    LOADED_SIZE_FACTOR, VersionDetails, loaded_bytes,
    onnx::{self, OnnxModel},
};
use serde::Serialize;
use serde_json::Value;

use super::{
    Registry, baseline,
    contract::{Contract, StoredContract},
    decision_rule::{DecisionRule, StoredRule, default_positive_note},
    import,
    meaning::StoredMeaning,
};
use crate::{
    Context, Requester,
    byte_stream::{self, ByteStream},
    content::{ContentReader, ContentUpload, ContentWriter, UploadedChunks, bad_model},
    idempotency::IdempotencyKey,
    ledger::{UserLedger, bad_field},
    lookup::{fetch_record, is_outage, mark_used, optional, resolve_id},
    models::{ensembles, model_loader::load, model_resolution, resolved_model::ModelSource},
    trainings::{long_running::LongRunning, training_status::TrainingSnapshot},
};

/// The size of a report above which only its numbers are kept. Lineage is held in the memory of every db node.
const MAX_METRICS_BYTES: usize = 8 << 10;

/// The size above which the list of an imported model's inputs, or that of its outputs, is left out of its lineage.
const MAX_SIGNATURE_BYTES: usize = 16 << 10;

/// The size of a version's details above which its contract is left out, and derived from the file when it is needed.
const MAX_DETAILS_BYTES: usize = 48 << 10;

#[compile_once]
impl Registry<'_> {
    /// Registers an uploaded model file, or else the model that `new` names.
    pub async fn register(
        &self,
        user: &Requester,
        name: &str,
        new: NewModelVersion,
        upload: Option<ContentUpload>,
        idempotency: &IdempotencyKey,
    ) -> Result<NamedVersion, Problem> {
        let ledger = self.0.ledger(user, Scope::Write)?;
        let cx = &ledger.cx;
        let key = ledger.key(Namespace::Model, name)?;
        let spec = import::declaration(&new);
        let annotations = Annotations::new(new.description, new.tags);
        annotations.check().map_err(bad_field)?;
        let writer = ContentWriter::open(&ledger, &key, None).await?;
        let (uploaded, origin) = match upload {
            Some(content) => (writer.receive(content).await?, Origin::default()),
            None => {
                let (body, origin) = open_source(&ledger, &new.model).await?;
                (writer.upload(body).await?, origin)
            }
        };
        let (uploaded, warnings) = import::convert(cx, &writer, uploaded, spec.clone()).await?;
        let mut origin = Origin { warnings, reference: new.reference.clone(), ..origin };
        // A declaration may change the columns, classes and predictions of a copied baseline.
        let has_lost_baseline = origin.baseline.take_if(|_| !spec.is_empty()).is_some();
        let is_unmeasured = origin.reference.is_none() && origin.dataset.is_none();
        let (details, mut notes) = details(cx, &uploaded, origin).await?;
        if has_lost_baseline && is_unmeasured {
            let message = "this version cannot report drift, because a new declaration invalidates the baseline of the \
                           copied one: register it with a reference dataset";
            notes.push(Note::warning("no-drift-baseline", message));
        }
        // The source's name may refer to another model by the time the request is repeated.
        let source = if new.model.is_empty() { uploaded.digest } else { Digest::of_value(&new.model) };
        let mut request = Digest::of_value(&(source, &annotations, new.expect));
        if !spec.is_empty() || new.reference.is_some() {
            request = Digest::of_value(&(request, &spec, &new.reference));
        }
        let (content, _) = writer.replicate(uploaded).await?;
        let append = Operation::Append { content, details, annotations, expect: new.expect };
        let mut added = ledger.write_for(idempotency, request, &key, append).await?;
        added.notes = notes;
        Ok(added)
    }
}

/// Registers the model that `text` names as a version of `key`, unless it is the newest version already. Returns the
/// version's number.
pub(crate) async fn register_unless_latest(
    ledger: &UserLedger,
    key: &Key,
    text: &str,
) -> Result<u64, Problem> {
    let (body, origin) = open_source(ledger, text).await?;
    let writer = ContentWriter::open(ledger, key, None).await?;
    let uploaded = writer.upload(body).await?;
    let (uploaded, warnings) = import::convert(&ledger.cx, &writer, uploaded, Default::default()).await?;
    match ledger.describe(key).await {
        Ok(latest) if latest.version.content.is_some_and(|content| content.digest == uploaded.digest) => {
            return Ok(latest.version.number);
        }
        Err(problem) if problem.status != 404 => return Err(problem),
        Ok(_) | Err(_) => {}
    }
    let (details, _) = details(&ledger.cx, &uploaded, Origin { warnings, ..origin }).await?;
    let (content, _) = writer.replicate(uploaded).await?;
    let append = Operation::Append { content, details, annotations: Annotations::default(), expect: None };
    Ok(ledger.write(&IdempotencyKey::default(), key, append).await?.version)
}

/// The part of a [`Lineage`] that the model file does not contain.
#[derive(Default)]
struct Origin {
    model: Option<Digest>,
    training: Option<(Digest, Option<String>)>,
    dataset: Option<(Digest, Option<String>)>,
    metrics: Option<Value>,
    source: Option<String>,
    /// The baseline of the registered version that is copied.
    baseline: Option<Baseline>,
    /// The metric for which the threshold of that version was tuned.
    tuned_for: Option<String>,
    trained: Option<baseline::Trained>,
    /// The dataset to measure the baseline on instead.
    reference: Option<String>,
    /// The warnings from converting the file.
    warnings: Vec<Note>,
}

/// Returns the bytes and the origin of the model that `text` names.
async fn open_source(ledger: &UserLedger, text: &str) -> Result<(ByteStream, Origin), Problem> {
    let cx = &ledger.cx;
    if let Some(file) = text.strip_prefix(FILE_PREFIX) {
        let item = ledger.resolve(Namespace::File, file).await?;
        let source = Some(format!("{FILE_PREFIX}{}", ledger.named(&item.key, item.version.number)));
        return Ok((
            ContentReader::open(cx, &item).await?.read(0..u64::MAX),
            Origin { source, ..Origin::default() },
        ));
    }
    let resolved = model_resolution::resolve_uncached(cx, text, Consistency::Linearizable).await?;
    // For predictions, a name stays with an earlier training until the latest one succeeds. That must not be
    // registered in its place.
    if let ModelSource::Training { snapshot, is_whole: true, .. } = &resolved.source
        && (!snapshot.state().is_final() || resolve_id(cx, RecordKind::Training, text).await? != snapshot.id)
    {
        let detail = format!(
            "the latest training '{text}' has not succeeded: wait for it, or register one of its models by name"
        );
        return Err(Problem::of(ErrorCode::NoModelYet, detail));
    }
    if let ModelSource::Training { snapshot, .. } = &resolved.source {
        mark_used(cx, snapshot.id).await?;
    }
    let origin = match &resolved.source {
        ModelSource::Registry(version) => {
            let Lineage { model, training, training_name, dataset, dataset_name, metrics, .. } =
                version.lineage.clone();
            let training = training.map(|id| (id, training_name));
            let dataset = dataset.map(|id| (id, dataset_name));
            let item =
                ledger.resolve(Namespace::Model, &format!("{}@{}", version.name, version.version)).await?;
            let VersionDetails { baseline } = serde_json::from_str(&item.version.details).unwrap_or_default();
            Origin {
                model,
                training,
                dataset,
                metrics,
                source: resolved.version(),
                baseline,
                tuned_for: version.rule.as_ref().and_then(|rule| rule.tuned_for.clone()),
                ..Origin::default()
            }
        }
        ModelSource::Training { snapshot, is_whole: true, .. }
            if snapshot.training.spec.ensemble.is_some() && snapshot.state() == State::Succeeded =>
        {
            let (model, metrics) = ensembles::freeze(cx, snapshot.clone(), text).await?;
            let trained = Some(baseline::Trained(snapshot.clone(), None));
            return Ok((
                byte_stream::once(model),
                Origin { metrics, trained, ..of_training(cx, snapshot).await? },
            ));
        }
        ModelSource::Training { snapshot, index, .. } => {
            let metrics = snapshot.leaderboard(cx).await?.metrics(*index);
            let trained = Some(baseline::Trained(snapshot.clone(), Some(*index)));
            Origin { model: Some(resolved.id), metrics, trained, ..of_training(cx, snapshot).await? }
        }
    };
    Ok((byte_stream::once(cx.worker.blob(resolved.digest).await?), origin))
}

async fn of_training(cx: &Context, snapshot: &TrainingSnapshot) -> Result<Origin, Problem> {
    let dataset = snapshot.training.spec.problem.dataset;
    // The dataset may have been deleted since the training, or may be private to another owner.
    let record = optional(fetch_record(cx, dataset).await)?;
    let dataset_name = record.and_then(|record| record.names.latest_for(cx.own()));
    Ok(Origin {
        training: Some((snapshot.id, snapshot.name.clone())),
        dataset: Some((dataset, dataset_name)),
        ..Origin::default()
    })
}

/// Returns what the ledger stores about an uploaded model: its lineage, contract, rule and baseline for drift. Also
/// returns the notes on it.
async fn details(
    cx: &Context,
    uploaded: &UploadedChunks,
    mut origin: Origin,
) -> Result<(String, Vec<Note>), Problem> {
    #[derive(Serialize)]
    struct Details {
        #[serde(flatten)]
        lineage: Lineage,
        #[serde(flatten)]
        serving: VersionDetails,
        #[serde(flatten)]
        contract: StoredContract,
        #[serde(flatten)]
        rule: StoredRule,
        #[serde(flatten)]
        meaning: StoredMeaning,
    }
    let mut baseline = origin.baseline.take();
    let trained = origin.trained.take();
    let reference = origin.reference.take();
    let warnings = std::mem::take(&mut origin.warnings);
    let tuned_for = origin.tuned_for.take();
    let Description { lineage, mut contract, mut rule, positive_note } =
        describe(cx, uploaded, origin).await?;
    rule.tuned_for = rule.tuned_for.or(tuned_for);
    rule.add_tuning(cx, lineage.training).await?;
    // Every rollout repeats the contract's warnings.
    let (lasting, passing): (Vec<_>, Vec<_>) = positive_note.into_iter().partition(|note| note.warning);
    if let Some(contract) = &mut contract {
        contract.warnings.extend(warnings.into_iter().chain(lasting));
    }
    let mut notes = contract.as_ref().map(Contract::notes).unwrap_or_default();
    notes.extend(passing);
    if let (Some(reference), Some(blob)) = (reference, uploaded.chunks.first()) {
        let (measured, warnings) = import::measure_reference(cx, blob.digest, &reference).await?;
        baseline = Some(measured);
        notes.extend(warnings);
    }
    if let (None, Some(dataset), Some(blob)) = (&baseline, lineage.dataset, uploaded.chunks.first()) {
        match baseline::measure(cx, load(cx, blob.digest).await?, dataset, trained.as_ref()).await {
            Ok(measured) => baseline = Some(measured),
            Err(problem) if is_outage(&problem) => return Err(problem),
            // The dataset may have been deleted since the training, and the model is useful without drift.
            Err(problem) => notes.push(Note::warning(
                "no-drift-baseline",
                format!(
                    "this version cannot report drift, because its training data cannot be read: {}",
                    problem.detail
                ),
            )),
        }
    }
    let mut details = Details {
        lineage,
        serving: VersionDetails { baseline },
        meaning: StoredMeaning { meaning: contract.as_ref().and_then(|contract| contract.meaning.clone()) },
        contract: StoredContract { contract },
        rule: StoredRule { rule: Some(rule) },
    };
    let to_json = |details: &Details| serde_json::to_string(details).expect("details have string keys");
    if to_json(&details).len() > MAX_DETAILS_BYTES {
        details.contract = StoredContract::default();
    }
    Ok((to_json(&details), notes))
}

/// The properties of a model that has been loaded.
struct Description {
    lineage: Lineage,
    contract: Option<Contract>,
    rule: DecisionRule,
    positive_note: Option<Note>,
}

/// Loads the uploaded model, which proves that it can be served, and describes it.
async fn describe(cx: &Context, uploaded: &UploadedChunks, origin: Origin) -> Result<Description, Problem> {
    let blob = uploaded.chunks.first().ok_or_else(|| bad_model("it is empty"))?.digest;
    let memory = cx.worker.memory.reservation(MemoryUse::Cache);
    memory.grow_toward(uploaded.bytes * LOADED_SIZE_FACTOR).await?;
    memory.grow_to(uploaded.bytes).await?;
    // A single chunk is read as it is. If it looked like a manifest, assembling it would load other blobs.
    let bytes: Bytes = match uploaded.chunks.len() {
        1 => cx.worker.link.blob(blob).await?,
        _ => cx.worker.blob(blob).await?,
    };
    if python::has_magic(&bytes) {
        return describe_python(&bytes, origin.source);
    }
    if onnx::has_magic(&bytes) {
        let model = load_imported(cx, bytes, memory).await?;
        return Ok(Description {
            lineage: imported_lineage(&model, origin.source),
            contract: Some(Contract::of_imported(&model)),
            rule: DecisionRule::of_onnx(&model),
            positive_note: model.described().and_then(default_positive_note),
        });
    }
    memory.grow_to(loaded_bytes(&bytes)).await?;
    let cache = cx.worker.serving.model_cache();
    let loaded = cache.insert(blob, bytes, memory).await.map_err(|problem| bad_model(problem.detail))?;
    let Model { kind, task, target, params, .. } = loaded.model();
    let (training, training_name) = origin.training.unzip();
    let (dataset, dataset_name) = origin.dataset.unzip();
    let lineage = Lineage {
        kind: kind.clone(),
        task: *task,
        target: target.clone(),
        params: params.clone(),
        model: origin.model,
        training,
        training_name: training_name.flatten(),
        dataset,
        dataset_name: dataset_name.flatten(),
        metrics: origin.metrics.map(bounded),
        source: origin.source,
        inputs: Vec::new(),
        outputs: Vec::new(),
    };
    Ok(Description {
        lineage,
        // The feature set may be restored later.
        contract: optional(Contract::of_native(cx, &loaded).await)?,
        rule: DecisionRule::of_native(loaded.model()),
        positive_note: default_positive_note(loaded.model()),
    })
}

/// Describes a package by its manifest. Only a deployment shows that its code works.
fn describe_python(package: &[u8], source: Option<String>) -> Result<Description, Problem> {
    let (contract, described) = Contract::of_python(package)?;
    let task = if contract.is_classifier { Task::Classification } else { Task::Regression };
    let mut lineage = external_lineage(Lineage::PYTHON, task, &contract.target, source);
    lineage.params = described.as_ref().map(|model| model.params.clone()).unwrap_or_default();
    Ok(Description {
        lineage,
        rule: contract.rule.clone().unwrap_or_default(),
        contract: Some(contract),
        positive_note: described.as_ref().and_then(default_positive_note),
    })
}

pub(super) async fn load_imported(
    cx: &Context,
    bytes: Bytes,
    memory: Reservation,
) -> Result<OnnxModel, Problem> {
    memory.grow_toward(bytes.len() as u64 + onnx::host_bytes(bytes.len() as u64)).await?;
    OnnxModel::load(cx.worker.serving.onnx(), 1, bytes, memory).await.map_err(Problem::from)
}

fn imported_lineage(model: &OnnxModel, source: Option<String>) -> Lineage {
    let if_small = |specs: &[TensorSpec]| {
        let is_small = serde_json::to_vec(specs).is_ok_and(|json| json.len() <= MAX_SIGNATURE_BYTES);
        if is_small { specs.to_vec() } else { Vec::new() }
    };
    let declared = model.described().filter(|_| model.declares_rule());
    let mut lineage = external_lineage(Lineage::ONNX, model.task(), model.target(), source);
    lineage.params = declared.map_or_else(Params::default, |model| model.params.clone());
    lineage.inputs = if_small(model.inputs());
    lineage.outputs = if_small(model.outputs());
    lineage
}

/// Returns the lineage of a model that was trained outside DML.
fn external_lineage(kind: &str, task: Task, target: &str, source: Option<String>) -> Lineage {
    Lineage {
        kind: kind.into(),
        task,
        target: target.into(),
        params: Params::default(),
        model: None,
        training: None,
        training_name: None,
        dataset: None,
        dataset_name: None,
        metrics: None,
        source,
        inputs: Vec::new(),
        outputs: Vec::new(),
    }
}

/// Drops the tables of a large report, such as the confusion matrix of many classes.
fn bounded(mut metrics: Value) -> Value {
    if metrics.to_string().len() > MAX_METRICS_BYTES
        && let Some(fields) = metrics.as_object_mut()
    {
        fields.retain(|_, value| !value.is_array() && !value.is_object());
    }
    metrics
}
