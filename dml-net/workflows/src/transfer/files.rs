//! Transfers with DML's own versioned files.

use std::time::Duration;

use dml_core::{ErrorCode, ledger::Workflow};
use dml_net_client::ClientError;
use dml_net_protocol::view::{FileView, NameQuery};

use super::download::{EncodedTable, read_chunks};
use crate::{context::StepContext, step::StepError};

/// Number of times that an export tries again when another writer adds a version first.
const MAX_CONFLICTS: usize = 20;

const PAGE_SIZE: usize = 1000;

/// Returns the newest version of a file, unless it is missing or deleted. For a name that ends with a slash, returns
/// the most recently written file below it.
pub(super) async fn newest(name: &str, context: &StepContext) -> Result<Option<FileView>, StepError> {
    if !name.ends_with('/') {
        let versions =
            context.client().file_versions(name, &NameQuery { limit: Some(1), ..NameQuery::default() }).await;
        return match versions {
            Err(error) if has_status(&error, 404) => Ok(None),
            versions => Ok(versions?.items.into_iter().next().filter(|version| !version.deleted)),
        };
    }
    let mut query = NameQuery { prefix: Some(name.into()), limit: Some(PAGE_SIZE), ..NameQuery::default() };
    let mut newest = None;
    loop {
        let page = context.client().files(&query).await?;
        newest = page.items.into_iter().chain(newest).max_by_key(|file| file.created_ms);
        query.cursor = page.next_cursor;
        if query.cursor.is_none() {
            return Ok(newest);
        }
    }
}

/// Adds a version, unless the run has already added one with this content. Returns its number, and whether it is new.
///
/// All attempts produce the same bytes, so the digest identifies the work of an earlier one. The write expects the
/// newest version that the search saw, so two overlapping attempts cannot both add theirs.
pub(super) async fn write(
    name: &str,
    table: &EncodedTable,
    context: &StepContext,
) -> Result<(u64, bool), StepError> {
    let run = context.client().run(context.run_id(), Duration::ZERO).await?;
    // With `cleanup`, an earlier run's version would go with that run.
    let since_ms = temporary_since(context).unwrap_or(run.summary.created_ms);
    for _ in 0..MAX_CONFLICTS {
        let newest = match search(name, table, since_ms, context).await? {
            Search::Found(version) => return Ok((version, false)),
            Search::Missing { newest } => newest,
        };
        match context.client().upload_file(name, read_chunks(table.reopen()?), Some(newest)).await {
            Err(ClientError::Problem(problem)) if problem.is(ErrorCode::VersionConflict) => {}
            stored => return Ok((stored?.version, true)),
        }
    }
    Err(StepError::new(format!(
        "other writers changed the file '{name}' {MAX_CONFLICTS} times in a row: retry later"
    )))
}

/// Returns the run's start if its workflow has `cleanup`.
fn temporary_since(context: &StepContext) -> Option<u64> {
    context.grant().run.as_ref().filter(|run| run.is_temporary).map(|run| run.started_ms)
}

enum Search {
    Found(u64),
    /// `newest` is the value for the write's condition.
    Missing {
        newest: u64,
    },
}

/// Looks for the table among the versions that were added since `since_ms`.
async fn search(
    name: &str,
    table: &EncodedTable,
    since_ms: u64,
    context: &StepContext,
) -> Result<Search, StepError> {
    let mut query = NameQuery::default();
    let mut newest = None;
    loop {
        let page = match context.client().file_versions(name, &query).await {
            Err(error) if has_status(&error, 404) => break,
            page => page?,
        };
        query.cursor = page.next_cursor;
        for version in page.items {
            // A retry also accepts an older version if it is the newest, in case the nodes' clocks differ.
            let is_candidate = version.created_ms >= since_ms
                || newest.is_none() && context.attempt() > 1 && temporary_since(context).is_none();
            newest.get_or_insert(version.version);
            if !is_candidate {
                query.cursor = None;
                break;
            }
            // Another workflow's cleanup could remove its version.
            let workflow = version.author.strip_prefix(Workflow::author("").as_str());
            if version.digest == Some(table.digest) && workflow.is_none_or(|name| name == context.workflow())
            {
                return Ok(Search::Found(version.version));
            }
        }
        if query.cursor.is_none() {
            break;
        }
    }
    Ok(Search::Missing { newest: newest.unwrap_or(0) })
}

fn has_status(error: &ClientError, status: u16) -> bool {
    matches!(error, ClientError::Problem(problem) if problem.status == status)
}
