//! The `import` step, which creates a dataset from a database, a bucket, an HTTP service or a versioned file.

use std::collections::BTreeMap;

use async_trait::async_trait;
use dml_compute::table::OutputFormat;
use dml_net_client::source::table_log::suspected_member;
use dml_net_protocol::{
    format::counted,
    view::{DatasetView, FileQuery, MaxFailed, UploadOptions, read_options},
};
use dml_net_transport::{
    external::{chunks, has_known_end},
    rpc::OCTET_STREAM,
};
use hyper::{Method, header};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    database::{Query, Source, check_query, check_table},
    http::{Call, parse_headers},
    location::{Address, Location, Remote, reject_unused, require_unset},
    upload,
};
use crate::{
    connection::Service,
    context::StepContext,
    step::{Step, StepCheck, StepError},
};

/// Creates a dataset.
pub(crate) struct ImportStep;

/// Creates a dataset. The source is one of `query`, `table`, `path`, `url`, `file` and `dataset`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ImportArguments {
    /// The name of a connection.
    connection: Option<String>,
    /// A query for the connection's database. `:NAME` is a bound value: a parameter, `interval_start`, `interval_end`,
    /// `start_date`, `end_date`, `item` or an entry of `bind`.
    query: Option<String>,
    /// Further values for the query's placeholders.
    #[serde(default)]
    bind: BTreeMap<String, Value>,
    /// A table of the connection's database, as `TABLE` or `SCHEMA.TABLE`.
    table: Option<String>,
    /// Create a dataset without rows if the source has none, instead of failing.
    #[serde(default)]
    allow_empty: bool,
    /// Fail and store nothing, instead of warning that values were changed.
    #[serde(default)]
    strict: bool,
    /// A path below the connection's bucket or URL. In a bucket, it may be a prefix of parts.
    path: Option<String>,
    /// An `s3://` or `https://` URL that lies below a connection.
    url: Option<String>,
    /// Headers of an HTTP request, in addition to those of the connection.
    #[serde(default)]
    headers: BTreeMap<String, Value>,
    /// Accept an HTTP response that has neither a length nor chunks, although its truncation cannot be detected.
    #[serde(default)]
    allow_unknown_length: bool,
    /// A versioned file, as `NAME` or `NAME@VERSION`.
    file: Option<String>,
    /// An existing dataset, by name or ID. Later steps get the dataset that the name has at this moment.
    dataset: Option<String>,
    /// The name of the new dataset. Defaults to `WORKFLOW.STEP`.
    name: Option<String>,
    /// Reading options, such as `delimiter = ";"` or `type = ["zip=category"]`.
    #[serde(default)]
    read: BTreeMap<String, Value>,
    /// The model that will predict the rows. They are then read by its signature, and an invalid row fails alone.
    model: Option<String>,
}

/// The dataset that an import produced.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct ImportOutputs {
    /// The dataset's ID.
    dataset: String,
    /// The number of rows.
    rows: u64,
    /// The number of columns.
    columns: usize,
    /// The name of the file that was read. Null for other sources.
    file: Option<String>,
    /// The version of the file that was read. Null for other sources.
    version: Option<u64>,
}

impl ImportArguments {
    fn address(&self) -> Address<'_> {
        Address {
            connection: self.connection.as_deref(),
            path: self.path.as_deref(),
            url: self.url.as_deref(),
        }
    }

    fn is_from_database(&self) -> bool {
        self.query.is_some() || self.table.is_some()
    }

    fn http_arguments(&self) -> [(&str, bool); 2] {
        [("headers", !self.headers.is_empty()), ("allow_unknown_length", self.allow_unknown_length)]
    }
}

#[async_trait]
impl Step for ImportStep {
    const NAME: &'static str = "import";
    const VERBATIM: &'static [&'static str] = &["connection", "query", "table"];
    const URLS: &'static [&'static str] = &["path", "url"];
    type Arguments = ImportArguments;
    type Outputs = ImportOutputs;

    fn check(&self, arguments: &ImportArguments, check: &mut StepCheck) {
        check.result_name(arguments.name.as_deref());
        let address = arguments.address();
        let has_location = address.path.is_some() || address.url.is_some();
        let is_remote = has_location || address.is_given() && !arguments.is_from_database();
        let given = [&arguments.query, &arguments.table, &arguments.file, &arguments.dataset];
        if given.into_iter().flatten().count() + usize::from(is_remote) != 1 {
            let forms = "a connection with a query, a table or a path; a url; a file; or a dataset";
            return check.error("", format!("an import needs exactly one source: {forms}"));
        }
        address.check(check);
        if arguments.is_from_database() && address.connection.is_none() {
            check.error("", "a query or a table needs the connection of its database");
        }
        match &arguments.query {
            Some(query) => check_query(query, &arguments.bind, check),
            None => reject_unused(check, "without a query", &[("bind", !arguments.bind.is_empty())]),
        }
        if let Some(table) = &arguments.table {
            check_table(table, check);
        }
        if !is_remote {
            reject_unused(check, "without an HTTP connection", &arguments.http_arguments());
        }
        if arguments.dataset.is_some() {
            let unused = [
                ("name", arguments.name.is_some()),
                ("read", !arguments.read.is_empty()),
                ("allow_empty", arguments.allow_empty),
                ("strict", arguments.strict),
                ("model", arguments.model.is_some()),
            ];
            reject_unused(check, "with an existing dataset", &unused);
        }
        if let Err(why) = parse_headers(&arguments.headers) {
            check.error("headers", why);
        }
        check.read_options(&arguments.read);
    }

    async fn run(
        &self,
        arguments: ImportArguments,
        context: &StepContext,
    ) -> Result<ImportOutputs, StepError> {
        let options = UploadOptions {
            name: Some(arguments.name.clone().unwrap_or_else(|| context.default_name())),
            read: read_options(&arguments.read).map_err(StepError::permanent)?,
            model: arguments.model.clone(),
            max_failed: arguments.model.as_ref().map(|_| MaxFailed::ANY),
            require_rows: !arguments.allow_empty,
            strict: arguments.strict,
            report_losses: !arguments.is_from_database(),
            ..UploadOptions::default()
        };
        let mut version = None;
        let dataset = if let Some(dataset) = &arguments.dataset {
            // The notes are about the upload, which is not this step.
            let mut found = context.client().dataset(dataset).await?;
            found.notes.clear();
            found
        } else if let Some(file) = &arguments.file {
            // Pin the version first, so that the outputs name the one that was read.
            let number = context.client().get_file(file, &FileQuery::default()).await?.version;
            let pinned = format!("{}@{number}", without_version(file));
            version = Some(number);
            context.log(format!("reading the file {pinned}"));
            context.client().import_file(&pinned, &options).await.map_err(upload::failed)?
        } else if arguments.is_from_database() {
            let source = Source::of(arguments.connection.as_deref(), context)?;
            let query = match (&arguments.query, &arguments.table) {
                (Some(query), _) => Query::new(query, &arguments.bind, context),
                (None, table) => source.select_all(table.as_deref().unwrap_or_default())?,
            };
            context.log(format!("querying the connection '{}'", source.name));
            upload::from_query(source, &query, &options, context).await?
        } else {
            match arguments.address().resolve(context)? {
                Remote::Object(object) => {
                    require_unset("with a bucket", &arguments.http_arguments())?;
                    context.log(format!("reading {}", object.url()?));
                    let content_type = content_type(object.file_name(), None);
                    let table = object.get(&options.read, context).await?;
                    upload::from_chunks(table, content_type, &options, context).await?
                }
                Remote::Resource(resource) => from_service(&resource, &arguments, &options, context).await?,
            }
        };
        context.add_notes(&dataset.notes);
        let DatasetView { id, rows, columns, .. } = dataset;
        context.log(format!("dataset {} has {}", id.short(), counted(rows, "row")));
        // Retention keeps the version that `file` and `version` name together.
        let file = arguments.file.as_deref().map(|file| without_version(file).to_owned());
        Ok(ImportOutputs { dataset: id.to_string(), rows, columns: columns.len(), file, version })
    }
}

/// Removes the version from `[OWNER:]NAME[@VERSION]`. The owner may be an email address.
fn without_version(file: &str) -> &str {
    file.rsplit_once('@').filter(|(_, version)| !version.contains(':')).map_or(file, |(name, _)| name)
}

async fn from_service(
    resource: &Location<'_, Service>,
    arguments: &ImportArguments,
    options: &UploadOptions,
    context: &StepContext,
) -> Result<DatasetView, StepError> {
    context.log(format!("GET {}", resource.describe()));
    let call = Call { method: Method::GET, query: &[], headers: &arguments.headers };
    let response = resource.send(call, None, context).await?;
    // Another successful status, such as 206, does not carry the whole table.
    if response.status() != 200 {
        return Err(resource.rejection(response, context).await);
    }
    if !arguments.allow_unknown_length && !has_known_end(&response) {
        return Err(StepError::permanent(format!(
            "{} sent neither a Content-Length nor chunks, so an interrupted response would look complete: set \
             allow_unknown_length = true to accept that",
            resource.describe()
        )));
    }
    context.add_notes(suspected_member(resource.file_name()).as_slice());
    let declared = response.headers().get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let content_type = content_type(resource.file_name(), declared);
    upload::from_chunks(chunks(response), content_type, options, context).await
}

/// Returns the media type for the upload. The format is detected from the content, but a hint that it is JSON gives
/// better errors.
fn content_type(file_name: &str, declared: Option<&str>) -> &'static str {
    let is_json = file_name.split('.').skip(1).any(|extension| matches!(extension, "ndjson" | "jsonl"))
        || declared.is_some_and(|declared| declared.contains("json"));
    if is_json { OutputFormat::NdJson.media_type() } else { OCTET_STREAM }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_decomposed_accent_in_the_name_fails_the_check() {
        for (name, errors) in [("caf\u{e9}", 0), ("cafe\u{301}", 1)] {
            let arguments: ImportArguments =
                serde_json::from_value(serde_json::json!({"file": "a.csv", "name": name})).unwrap();
            let mut check = StepCheck::default();
            ImportStep.check(&arguments, &mut check);
            assert_eq!(check.errors.len(), errors, "{name}");
        }
    }
}
