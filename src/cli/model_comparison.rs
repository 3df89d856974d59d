//! `dml model compare`. The cluster compares its own models. With a model file, this process compares them.

use std::{collections::BTreeMap, path::Path};

use bytes::Bytes;
use comfy_table::Cell;
use dml_compute::{
    Model, Registry,
    import::{Content, Spec},
    model::{
        PredictError, Predictor,
        comparison::{self, CHAMPION_TRAINING_ROWS, Contender, TRAINING_DATA, UNKNOWN_TRAINING_DATA},
    },
    table::{ChunkSpool, ReadOptions, RowDecoder},
};
use dml_net::{
    Problem,
    client::table_prediction::{PredictionModel, decode_rows},
    serving::onnx,
    sql::FeatureSetVersion,
    view::{Lineage, MetricComparison, ModelComparison, ModelView, Note},
};
use program::onnx::OnnxArgs;

use crate::cli::{
    args::{CompareArgs, DeclarationArgs},
    connect::Session,
    console::{Console, number, right_aligned},
    error::CliError,
    input, model_file,
    predict::download_rows,
    progress, segments,
};

/// Returns `true` if the comparison needs no cluster.
pub(crate) fn is_offline(args: &CompareArgs) -> bool {
    model_file::exists(&args.champion) && model_file::exists(&args.challenger) && is_local_table(&args.on)
}

fn is_local_table(table: &str) -> bool {
    input::is_file(table) && input::versioned_file(table).is_none()
}

pub(crate) async fn run(
    console: &Console,
    registry: &Registry,
    session: Option<&Session<'_>>,
    args: &CompareArgs,
) -> Result<(), CliError> {
    let is_pipe = Path::new(&args.on).metadata().is_ok_and(|file| !file.is_file() && !file.is_dir());
    if args.on == "-" || is_pipe {
        return Err(
            CliError::usage("each model reads the table, so it cannot be a pipe").hint("save it to a file")
        );
    }
    let models = [(&args.champion, &args.spec_a), (&args.challenger, &args.spec_b)];
    if models.iter().any(|(model, spec)| spec.is_some() && !model_file::exists(model)) {
        return Err(CliError::usage("--spec-a and --spec-b need a local model file"));
    }
    let has_file = models.iter().any(|(model, _)| model_file::exists(model));
    let comparison = match session {
        Some(session) if !has_file => in_cluster(session, args).await?,
        Some(_) | None => {
            let [first, second] = models.map(|(model, spec)| {
                LocalModel::load(console, registry, session, model, spec.as_deref(), args)
            });
            in_process(console, [first.await?, second.await?], args).await?
        }
    };
    console.notes(&comparison.notes);
    let table = metrics_table(console, &comparison.champion, &comparison.challenger, &comparison.metrics);
    let mut text = format!("{}\n\n{table}", comparison.summary());
    if let Some([first, second]) = &comparison.segments {
        let models =
            [(Some(comparison.champion.as_str()), first), (Some(comparison.challenger.as_str()), second)];
        text.push('\n');
        text.push_str(&segments::render(console, &models));
    }
    console.show(&comparison, || text)
}

async fn in_cluster(session: &Session<'_>, args: &CompareArgs) -> Result<ModelComparison, CliError> {
    let champion = find_model(session, &args.champion).await?;
    let challenger = find_model(session, &args.challenger).await?;
    let dataset = store_input(session, &champion, args).await?;
    let mut request = args.predict_options().to_comparison(challenger.reference(), dataset);
    if input::is_file(&args.on) {
        request.challenger_dataset = Some(store_input(session, &challenger, args).await?);
    }
    request.target.clone_from(&args.target);
    request.by.clone_from(&args.by);
    let _spinner = progress::spinner(session.console, "scoring both models".into());
    Ok(session.client.compare_models(&champion.reference(), &request).await?)
}

async fn in_process(
    console: &Console,
    mut models: [LocalModel; 2],
    args: &CompareArgs,
) -> Result<ModelComparison, CliError> {
    let _spinner = progress::spinner(console, "scoring both models".into());
    let target = args.target.clone();
    let by = args.by.clone();
    let compare = move || {
        comparison::compare(models.each_mut().map(LocalModel::contender), target.as_deref(), by.as_deref())
    };
    let compared =
        tokio::task::spawn_blocking(compare).await.map_err(|error| CliError::failed(error.to_string()))?;
    Ok(ModelComparison::of(compared.map_err(Problem::from)?, &args.predict_options())?)
}

async fn find_model(session: &Session<'_>, text: &str) -> Result<ModelView, CliError> {
    let model = session.client.model(text).await.map_err(|error| model_file::hint(text, error.into()))?;
    let model = PredictionModel::new(&session.client, text, model).await?;
    if model.is_ensemble {
        return Err(CliError::input(format!("'{text}' is an ensemble training"))
            .hint("register it, and compare that version"));
    }
    Ok(model.view)
}

/// Returns the ID of the table's dataset. A file is uploaded as this model reads it.
async fn store_input(
    session: &Session<'_>,
    model: &ModelView,
    args: &CompareArgs,
) -> Result<String, CliError> {
    let read = args.read.options(&[])?;
    let options = args.predict_options();
    let dataset = input::prediction_dataset(session, &args.on, model.reference(), &options, read).await?;
    Ok(dataset.id.to_string())
}

/// A model in this process, with the rows that it has decoded.
struct LocalModel {
    name: String,
    predictor: Predictor<Box<Model>>,
    rows: ChunkSpool,
    notes: Vec<Note>,
    training: Option<TrainingRows>,
}

/// The result of the cluster's search for a model's training rows in the table.
struct TrainingRows {
    notes: Vec<Note>,
    is_whole_dataset: bool,
}

impl LocalModel {
    async fn load(
        console: &Console,
        registry: &Registry,
        session: Option<&Session<'_>>,
        model: &str,
        spec: Option<&Path>,
        args: &CompareArgs,
    ) -> Result<Self, CliError> {
        if let Some(session) = session.filter(|_| !model_file::exists(model)) {
            return Self::download(session, model, args).await;
        }
        let declaration = DeclarationArgs { spec: spec.map(Into::into), labels: None, target: None };
        let mut notes = Vec::new();
        let predictor =
            read_model(console, registry, model, &model_file::declaration(model, &declaration)?, &mut notes)?;
        let bad_rows = args.predict_options().bad_rows();
        let decoder =
            |options| RowDecoder::new(predictor.signature().clone(), options).with_bad_rows(bad_rows);
        let options = args.read.options(&[])?;
        let (rows, read_notes) = if let Some(session) = session.filter(|_| !is_local_table(&args.on)) {
            let dataset = input::dataset(session, &args.on, options).await?;
            let markers =
                ReadOptions::from_pairs(dataset.formats.missing.iter().map(|marker| ("missing", marker)));
            decode_rows(&decoder(markers.map_err(Problem::from)?), download_rows(session, &dataset).await?)?
        } else {
            let (file, _) = input::open(console, &args.on, &options)?;
            let name = input::display_name(&args.on);
            let _spinner = progress::spinner(console, format!("reading {name}"));
            let mut rows = ChunkSpool::default();
            let table =
                decoder(options).reader().assuming_json(input::is_json(&args.on)).read(file, &mut rows);
            (rows, table.map_err(|error| CliError::from(Problem::from(error)).with_input_name(name))?.notes)
        };
        notes.extend(read_notes);
        Ok(Self { name: model.into(), predictor, rows, notes, training: None })
    }

    /// Downloads a model of the cluster, and its rows after any feature set.
    async fn download(session: &Session<'_>, text: &str, args: &CompareArgs) -> Result<Self, CliError> {
        let client = &session.client;
        let model = find_model(session, text).await?;
        super::local_prediction::refuse_python(&model.kind, &model.name)?;
        let stored = store_input(session, &model, args).await?;
        let spinner = progress::spinner(session.console, "downloading the model".into());
        let dataset = client.prepare_inputs(&model.reference(), &stored, args.max_failed).await?;
        let mut notes = Vec::from_iter(dataset.notes.iter().filter(|note| note.warning).cloned());
        let file = client.download(&model.reference(), "native").await?;
        drop(spinner);
        let predictor = if model.kind == Lineage::ONNX {
            load_onnx(file, &mut notes)?
        } else {
            load_native(
                Model::from_bytes(&file)
                    .map_err(|error| CliError::failed(error.to_string()).hint("upgrade dml"))?,
                session.registry(),
            )?
        };
        let training = find_training_rows(session, &model, stored, args).await;
        let rows = download_rows(session, &dataset).await?;
        Ok(Self { name: model.name, predictor, rows, notes, training })
    }

    fn contender(&mut self) -> Contender<'_> {
        Contender {
            name: &self.name,
            predictor: &self.predictor,
            batches: Box::new(self.rows.chunks().map(|chunk| chunk.map_err(PredictError::from))),
            notes: &self.notes,
            training_notes: self.training.as_ref().map(|found| &found.notes[..]),
            is_training_data: self.training.as_ref().is_some_and(|found| found.is_whole_dataset),
        }
    }
}

/// Returns the warning if a model was trained on a dataset's rows, or `None` if that is unknown. The cluster finds out by
/// comparing the model with itself, which saves the download of the training dataset.
async fn find_training_rows(
    session: &Session<'_>,
    model: &ModelView,
    dataset: String,
    args: &CompareArgs,
) -> Option<TrainingRows> {
    session.client.dataset(&model.dataset.to_string()).await.ok()?;
    let mut request = args.predict_options().to_comparison(model.reference(), dataset);
    request.target.clone_from(&args.target);
    let _spinner = progress::spinner(session.console, "looking for training rows".into());
    let notes = session.client.compare_models(&model.reference(), &request).await.ok()?.notes;
    let is_finding = |note: &Note| [TRAINING_DATA, UNKNOWN_TRAINING_DATA].contains(&note.code.as_str());
    let has_note = |code: &str| notes.iter().any(|note| note.code == code);
    // As the champion, the model gets another code for only some of its rows.
    let is_whole_dataset = has_note(TRAINING_DATA) && !has_note(CHAMPION_TRAINING_ROWS);
    Some(TrainingRows { notes: Vec::from_iter(notes.into_iter().find(is_finding)), is_whole_dataset })
}

fn read_model(
    console: &Console,
    registry: &Registry,
    path: &str,
    spec: &Spec,
    notes: &mut Vec<Note>,
) -> Result<Predictor<Box<Model>>, CliError> {
    let mut imported = model_file::read(console, path, spec)?;
    notes.append(&mut imported.notes);
    if let Content::Onnx(file) = imported.content {
        return load_onnx(file.into(), notes);
    }
    let model = imported.into_model().map_err(|error| CliError::input(error.to_string()))?;
    if let Some(version) = FeatureSetVersion::of_model(&model) {
        return Err(CliError::input(format!("{path} needs the feature set {version}"))
            .hint("name the model in its cluster instead"));
    }
    load_native(model, registry)
}

fn load_native(model: Model, registry: &Registry) -> Result<Predictor<Box<Model>>, CliError> {
    Predictor::new(Box::new(model), registry).map_err(|error| CliError::input(error.to_string()))
}

fn load_onnx(file: Bytes, notes: &mut Vec<Note>) -> Result<Predictor<Box<Model>>, CliError> {
    let host = OnnxArgs::from_env().map_err(CliError::usage)?.options(None);
    let (predictor, warnings) = onnx::load_predictor(host, None, file)?;
    notes.extend(warnings);
    Ok(predictor)
}

/// Formats a paired test of each metric.
pub(crate) fn metrics_table(
    console: &Console,
    champion: &str,
    challenger: &str,
    metrics: &BTreeMap<String, MetricComparison>,
) -> String {
    let mut table = console
        .table(&["metric", champion, challenger, "difference", "95% interval", "verdict"])
        .optional(&["difference", "95% interval"]);
    for (name, metric) in metrics {
        let interval = metric.interval.map(|[low, high]| format!("{} to {}", number(low), number(high)));
        table.add_row([
            Cell::new(name),
            right_aligned(number(metric.champion)),
            right_aligned(number(metric.challenger)),
            right_aligned(number(metric.difference)),
            right_aligned(interval.unwrap_or_default()),
            Cell::new(metric.verdict.name()),
        ]);
    }
    table.to_string()
}
