//! Reading the tables of a task by the signature of its model.

use std::sync::Arc;

use dml_compute::table::{
    ALL_COLUMNS, BadRows, InputSignature, OutputFormat, ReadOptions, RowDecoder, TableReader, TimeSpellings,
    condense, find_columns, find_kept_columns,
};
use dml_core::{Chunk, Dataset, ErrorCode, Note, ledger::Item};
use dml_net_client::link::Upload;
use dml_net_protocol::{problem::Problem, remedies::Interface};
use dml_net_worker::serving::{
    InferencePipeline, request_ids,
    task_input::{TaskInput, TrialTable},
};
use tokio::runtime::Handle;

use crate::{
    Context,
    content::ContentReader,
    datasets::{
        import,
        model_input::{text_columns, upload_warnings},
        upload,
    },
    lookup::{internal_error, mark_used},
    models::scan,
};

/// A table of queries.
pub(super) struct Source {
    /// The value of the output's column `file`, if it has one.
    pub(super) file: Option<String>,
    pub(super) table: Arc<Dataset>,
    notes: Vec<Note>,
}

/// The tables of a task that is being submitted.
pub(super) struct TaskTables<'a> {
    cx: &'a Context,
    destination: &'a Upload,
    model: &'a InferencePipeline,
    options: ReadOptions,
    /// True once [`ALL_COLUMNS`] has been asked for. The first table replaces it with names.
    keeps_all: bool,
    /// The models of [`TaskInput::trials`].
    pub(super) trials: Vec<Arc<InferencePipeline>>,
    pub(super) sources: Vec<Source>,
    /// The chunks that were stored for the task.
    pub(super) chunks: Vec<Chunk>,
}

impl<'a> TaskTables<'a> {
    pub(super) fn new(
        cx: &'a Context,
        destination: &'a Upload,
        model: &'a InferencePipeline,
        options: ReadOptions,
    ) -> Self {
        Self {
            cx,
            destination,
            model,
            options,
            keeps_all: false,
            trials: Vec::new(),
            sources: Vec::new(),
            chunks: Vec::new(),
        }
    }

    /// Adds a dataset, which the parts decode.
    pub(super) async fn add_dataset(&mut self, name: &str, input: &mut TaskInput) -> Result<(), Problem> {
        let details = import::resolve_dataset(self.cx, name, None).await?;
        let table = self.cx.dataset(details.id).await?;
        mark_used(self.cx, details.id).await?;
        input.dataset = Some(details.id);
        name_all_columns(input, &table)?;
        input.missing.clone_from(&details.formats.missing);
        let signature = self.model.signature();
        let text_inputs = |model: &InferencePipeline| {
            let signature = model.signature();
            let table = signature.table.filter(|_| signature.feature_set.is_some());
            table.map(|table| text_columns(&details, table)).unwrap_or_default()
        };
        input.text_inputs = text_inputs(self.model);
        for (trial, model) in input.trials.iter_mut().zip(&self.trials) {
            trial.text_inputs = text_inputs(model);
        }
        input.kept_spellings = details.time_spellings.restricted_to(|name| input.is_kept(name));
        let notes = match signature.table {
            Some(signature) => upload_warnings(&details, signature),
            None => details.notes.into_iter().filter(|note| note.warning).collect(),
        };
        let notes = Interface::of_dataset().notes(&notes);
        self.add(Source { file: None, table, notes }, input);
        Ok(())
    }

    /// Decodes and stores a file. A row that cannot be read is stored with its error.
    pub(super) async fn add_file(
        &mut self,
        item: &Item,
        file: Option<String>,
        input: &mut TaskInput,
    ) -> Result<(), Problem> {
        let mut options = self.options.clone();
        self.keeps_all |= input.keep == [ALL_COLUMNS];
        if !self.keeps_all {
            input.keep.iter().try_for_each(|column| options.set("keep", column))?;
        }
        let mut own_options = options.clone();
        if self.keeps_all {
            own_options.set("keep", ALL_COLUMNS)?;
        }
        // The columns that several files keep become text.
        if file.is_none() && self.has_typed_copies(input) {
            // The log needs the IDs as written.
            let mut typed = input.keep.iter().filter(|column| Some(column.as_str()) != input.id_column());
            typed.try_for_each(|column| own_options.set("keep_typed", column))?;
        }
        let signature = self.model.signature();
        let id_column = input.id_column().filter(|_| signature.table.is_some());
        let mut with_ids = own_options.clone();
        id_column.into_iter().try_for_each(|column| with_ids.set("keep", column))?;
        let (table, mut notes, spellings) = match self.store(item, reader(self.model, with_ids)).await {
            // A missing ID column must not fail the task.
            Err(problem) if id_column.is_some() && problem.is(ErrorCode::MissingColumn) => {
                self.store(item, reader(self.model, own_options)).await?
            }
            stored => stored?,
        };
        name_all_columns(input, &table)?;
        // A spelling applies only if all files have it.
        input.kept_spellings = spellings.restricted_to(|name| {
            let is_common =
                self.sources.is_empty() || input.kept_spellings.column(name) == spellings.column(name);
            is_common && input.is_kept(name)
        });
        let names = table.columns.iter().map(|column| column.name.as_str());
        notes.extend(signature.feature_set.and_then(|feature_set| feature_set.warning(names)));
        // A trial may use other columns and formats. A pass of its own also keeps it from affecting the task's rows.
        for (trial, model) in input.trials.iter_mut().zip(self.trials.clone()) {
            let (chunks, error) = match self.store(item, reader(&model, options.clone())).await {
                Ok((read, ..)) if read.rows == table.rows => (read.chunks, None),
                Err(problem) if problem.status == 422 && !problem.is(ErrorCode::NotEnoughMemory) => {
                    (Vec::new(), Some(problem.code))
                }
                Ok(_) | Err(_) => continue,
            };
            trial.tables.push(TrialTable { file: file.clone(), chunks, error });
        }
        self.add(Source { file, table: Arc::new(table), notes }, input);
        Ok(())
    }

    /// Adds a file that stands in for a dataset. A second pass infers the types of the columns to keep, as an upload would.
    pub(super) async fn add_only_file(&mut self, item: &Item, input: &mut TaskInput) -> Result<(), Problem> {
        self.add_file(item, None, input).await?;
        if input.keep.is_empty() || self.keeps_all || self.has_typed_copies(input) {
            return Ok(());
        }
        // The other features identify the header again. A column with a known format is never left to inference.
        let mut signature = InputSignature::default();
        signature
            .columns
            .extend(self.model.signature().table.iter().flat_map(|table| &table.columns).cloned());
        signature.columns.retain(|column| !input.is_kept(&column.name) || !column.format.is_empty());
        let reader = RowDecoder::new(signature, self.options.clone()).reader();
        let (kept, mut notes, spellings) = self.store(item, reader).await?;
        notes.retain(|note| note.warning && note.columns.iter().any(|name| input.is_kept(name)));
        // Inference leaves out a row index. The columns of the first pass are then kept, which are always complete.
        let is_complete = scan::check_kept_columns(&kept, &input.keep).is_ok();
        if let Some(source) =
            self.sources.last_mut().filter(|source| is_complete && source.table.rows == kept.rows)
        {
            source.notes.extend(notes);
            input.kept_chunks = kept.chunks;
            input.kept_spellings = spellings.restricted_to(|name| input.is_kept(name));
        }
        Ok(())
    }

    /// Returns the notes of all tables. Among several files, a warning names its own.
    pub(super) fn notes(&self) -> Vec<Note> {
        let mut notes = Vec::new();
        for source in &self.sources {
            for mut note in source.notes.iter().cloned() {
                if let Some(file) = source.file.as_ref().filter(|_| note.warning && self.sources.len() > 1) {
                    note.message = format!("in '{file}', {}", note.message);
                }
                notes.push(note);
            }
        }
        condense(notes)
    }

    /// Returns true if the output has kept numbers and dates as such, and not as they are written.
    fn has_typed_copies(&self, input: &TaskInput) -> bool {
        OutputFormat::from_extension(&input.extension)
            .is_some_and(|format| format == OutputFormat::Xlsx || self.keeps_all && format.has_types())
    }

    fn add(&mut self, mut source: Source, input: &TaskInput) {
        let table = &source.table;
        if let Some(column) = input.id_column() {
            let names: Vec<&str> = table.columns.iter().map(|column| column.name.as_str()).collect();
            if !find_columns(&[column.into()], &names).is_ok_and(|found| table.columns[found[0]].nulls == 0) {
                source.notes.push(request_ids::missing_note(column));
            }
        }
        self.sources.push(source);
    }

    /// Parses a file into stored chunks.
    async fn store(
        &mut self,
        item: &Item,
        reader: TableReader,
    ) -> Result<(Dataset, Vec<Note>, TimeSpellings), Problem> {
        let reader =
            reader.with_bad_rows(BadRows::Mark).assuming_json(upload::has_ndjson_extension(item.key.name()));
        let permit = self.cx.upload_permits.acquire().await?;
        let body = upload::BodyReader::spawn(ContentReader::open(self.cx, item).await?.read(0..u64::MAX));
        let importer = self.cx.clone();
        let runtime = Handle::current();
        let destination = self.destination.clone();
        let parse =
            move || permit.read_table(0, || import::parse(&importer, &runtime, &destination, reader, body));
        let (table, notes, spellings) =
            tokio::task::spawn_blocking(parse).await.map_err(internal_error)??;
        self.chunks.extend(table.chunks.iter().map(|chunk| Chunk { rows: 0, ..*chunk }));
        Ok((table, notes, spellings))
    }
}

/// Replaces [`ALL_COLUMNS`] with the columns of the first table, which any further tables must have too.
fn name_all_columns(input: &mut TaskInput, table: &Dataset) -> Result<(), Problem> {
    if input.keep == [ALL_COLUMNS] {
        let names: Vec<&str> = table.columns.iter().map(|column| column.name.as_str()).collect();
        input.keep = find_kept_columns(&input.keep, &names)?.into_iter().map(|at| names[at].into()).collect();
    }
    Ok(())
}

fn reader(model: &InferencePipeline, options: ReadOptions) -> TableReader {
    let signature = model.signature();
    let reader = signature.decoder(options).reader();
    // A feature set must see its marker and its optional inputs.
    let skips_unused = signature.feature_set.is_none() && signature.table.is_some();
    if skips_unused { reader.skipping_unused_columns() } else { reader }
}
