//! The [`Client`] calls for feature sets, which are versioned files below [`FEATURE_SET_PREFIX`].
//!
//! The queries of these calls run in the calling process.

use std::collections::BTreeMap;

use dml_compute::table::{BadRows, InputFormats, Note, OutputFormat};
use dml_core::{
    ColumnType, ErrorCode,
    ledger::{Key, Namespace, Reference, Selector},
};
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    view::{DatasetView, FileQuery, NameQuery},
};
use dml_net_sql::{
    FEATURE_SET_PREFIX, FeatureSet, FeatureSetVersion, FeatureTransform, MAX_FEATURE_SET_BYTES,
};
use http_body_util::BodyExt;
use tokio::runtime::Handle;

use super::batches::{BatchSink, upload_batches};
use crate::{Client, ClientError};

/// Returns the name of the file that holds the feature set `[OWNER:]NAME`.
fn file_name(name: &str) -> String {
    match name.split_once(':') {
        Some((owner, name)) => format!("{owner}:{FEATURE_SET_PREFIX}{name}"),
        None => format!("{FEATURE_SET_PREFIX}{name}"),
    }
}

fn bad_feature_set(detail: String) -> ClientError {
    Problem::of(ErrorCode::BadFeatureSet, detail).into()
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Problem::internal(error.to_string()))?
}

#[compile_once]
impl Client {
    /// Stores a query over the table `input` as the next version of a feature set, unless the newest version is the
    /// same. The dataset `example` has raw rows, and `types` overrides the types of outputs.
    pub async fn put_feature_set(
        &self,
        name: &str,
        query: &str,
        example: &str,
        types: BTreeMap<String, ColumnType>,
    ) -> Result<(FeatureSetVersion, FeatureSet), ClientError> {
        let example = self.dataset(example).await?;
        let newest = match self.feature_set(name).await {
            Ok(newest) => Some(newest),
            Err(ClientError::Problem(_)) => None,
            Err(error) => return Err(error),
        };
        let client = self.clone();
        let query = query.to_owned();
        let stored = newest.clone();
        let define = move || {
            let mut defined = None;
            client.read_batches(&Handle::current(), &example, |rows| {
                let rows = FeatureSet::uses_as_text(&query, &rows, &example.time_spellings)?.apply(&rows);
                let set = FeatureSet::define(&query, &rows, &types)?;
                let is_stored =
                    stored.as_ref().map_or(Ok(false), |(_, stored)| set.is_equivalent(stored, &rows))?;
                defined = Some((set, is_stored));
                Ok(false)
            })?;
            defined.ok_or_else(|| Problem::internal("the example has no rows"))
        };
        let (set, is_stored) = blocking(define).await?;
        // A new version would change the IDs of the datasets and trainings that use the feature set.
        if let Some(newest) = newest.filter(|_| is_stored) {
            return Ok(newest);
        }
        let content = set.to_bytes();
        check_size(name, content.len() as u64)?;
        let stored = self.put_file(&file_name(name), content, None).await?;
        self.feature_set(&format!("{name}@{}", stored.version)).await
    }

    /// Returns a version of a feature set, given as `[OWNER:]NAME[@VERSION]`. The default is the newest.
    pub async fn feature_set(&self, reference: &str) -> Result<(FeatureSetVersion, FeatureSet), ClientError> {
        let invalid =
            || bad_feature_set(format!("'{reference}' does not name a feature set: use NAME or NAME@NUMBER"));
        let Reference { name, selector, .. } = Reference::parse(reference).map_err(|_| invalid())?;
        let number = match selector {
            None | Some(Selector::Latest) => None,
            Some(Selector::Number(number)) => Some(number),
            Some(_) => return Err(invalid()),
        };
        let file = file_name(name);
        let download = match self.get_file(&file, &FileQuery::version(number)).await {
            Err(ClientError::Problem(problem)) if problem.status == 404 => {
                let detail = format!("there is no feature set '{reference}': see `dml features ls`");
                return Err(Problem::not_found(detail).into());
            }
            download => download?,
        };
        check_size(name, download.bytes)?;
        let content =
            download.body.collect().await.map_err(|error| ClientError::Garbled(error.to_string()))?;
        let set = FeatureSet::from_bytes(&content.to_bytes())?;
        // Only a listing names the owner.
        let newest = self.file_versions(&file, &NameQuery { limit: Some(1), ..NameQuery::default() }).await?;
        let owner = &newest.items.first().ok_or_else(invalid)?.owner;
        let key = Key::parse(Namespace::File, &file, owner).map_err(|_| invalid())?;
        Ok((FeatureSetVersion::new(key, download.version, download.digest), set))
    }

    /// Returns the warnings for a feature set's query, given the first rows of a raw dataset.
    pub async fn feature_set_warnings(
        &self,
        reference: &str,
        dataset: &str,
    ) -> Result<Vec<Note>, ClientError> {
        let (_, set) = self.feature_set(reference).await?;
        let raw = self.dataset(dataset).await?;
        if FeatureSetVersion::find(raw.columns.iter().map(|column| column.name.as_str())).is_some() {
            return Ok(Vec::new());
        }
        let client = self.clone();
        let warnings = blocking(move || {
            let mut warnings = Vec::new();
            client.read_batches(&Handle::current(), &raw, |rows| {
                warnings = set.warnings(&set.takes_as_text(&raw.time_spellings).apply(&rows))?;
                Ok(false)
            })?;
            Ok(warnings)
        });
        Ok(warnings.await?)
    }

    /// Applies a feature set to a dataset, and returns the derived dataset. A model that is trained on it applies the
    /// same version to the rows that it predicts. A dataset that is already this version's output is returned as it is.
    ///
    /// An empty `name` leaves the result unnamed. `on_progress` receives the number of rows so far.
    pub async fn apply_feature_set(
        &self,
        reference: &str,
        dataset: &str,
        name: &str,
        on_progress: impl Fn(u64) + Send + 'static,
    ) -> Result<(FeatureSetVersion, DatasetView), ClientError> {
        let (version, set) = self.feature_set(reference).await?;
        let raw = self.dataset(dataset).await?;
        let DatasetView { formats, time_spellings, .. } = raw.clone();
        let text_columns = set.takes_as_text(&time_spellings);
        let pinned = version.clone();
        let transform =
            blocking(move || FeatureTransform::new(set, pinned, None, &InputFormats::default())).await?;
        if transform.is_applied(raw.columns.iter().map(|column| column.name.as_str()))? {
            return Ok((version, raw));
        }
        let client = self.clone();
        let produce = move |sink: BatchSink<'_>| {
            let mut rows_before = 0;
            client.read_batches(&Handle::current(), &raw, |rows| {
                transform.apply_in_slices(
                    &text_columns.apply(&rows),
                    &mut rows_before,
                    BadRows::Fail,
                    sink,
                )?;
                on_progress(rows_before);
                Ok(true)
            })
        };
        let upload = |chunks| self.upload(name, OutputFormat::Arrow.media_type(), chunks);
        let derived = upload_batches(produce, upload).await?;
        // A model of the derived dataset predicts raw rows, so it needs their formats.
        if !formats.is_empty() {
            self.set_dataset_formats(&derived.id.to_string(), &formats).await?;
        }
        let is_time = |name: &str| {
            derived.columns.iter().any(|column| {
                column.name == name && matches!(column.r#type, ColumnType::Date | ColumnType::DateTime)
            })
        };
        let inherited = time_spellings.restricted_to(is_time);
        if !inherited.is_empty() {
            self.set_dataset_time_spellings(&derived.id.to_string(), &inherited).await?;
        }
        Ok((version, derived))
    }
}

fn check_size(name: &str, bytes: u64) -> Result<(), ClientError> {
    if bytes > MAX_FEATURE_SET_BYTES {
        let limit = MAX_FEATURE_SET_BYTES >> 20;
        return Err(bad_feature_set(format!(
            "the feature set '{name}' is larger than {limit} MiB: use fewer columns"
        )));
    }
    Ok(())
}
