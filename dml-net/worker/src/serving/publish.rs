//! The last step of a task: joining the results of its parts into one versioned file.

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use dml_compute::table::{self, OutputFormat, TableWriter};
use dml_core::{
    Chunk,
    id::Digester,
    ledger::{PartResult, TaskChange},
};
use dml_net_client::link::{CONTENT_CHUNK_BYTES, Link, Upload};

use super::{
    part::column_or_nulls,
    step::{RunningStep, StepError, blocking},
    task_input::TaskInput,
};

/// Writes the output, one part at a time, and commits it.
pub(super) async fn run(step: &RunningStep) -> Result<(), StepError> {
    let link = &step.serving.link;
    let results = &step.grant.results;
    let TaskInput { extension, keep, .. } = step.input().await?;
    let kept = keep.len();
    let format = OutputFormat::from_extension(&extension);
    let mut writer =
        TableWriter::new(format.ok_or_else(|| StepError::fatal("the output's format is unknown"))?);
    // A part in which every query failed lacks the columns of the predictions.
    let complete = results.iter().find(|result| result.failed < result.queries).or(results.first());
    let schema =
        fetch(link, complete.ok_or_else(|| StepError::fatal("the task has no parts"))?).await?.schema();
    let upload = &link.begin_upload().await?;
    let mut output =
        OutputChunks { upload, pending: Vec::new(), digester: Digester::default(), stored: Vec::new() };
    for result in results {
        let rows = fetch(link, result).await?;
        let schema = schema.clone();
        let bytes;
        (writer, bytes) = blocking(move || {
            let bytes = writer.write(&with_schema(&rows, schema, kept)?).map_err(StepError::fatal)?;
            Ok((writer, bytes))
        })
        .await?;
        output.write(&bytes).await?;
    }
    output.write(&writer.finish().map_err(StepError::fatal)?).await?;
    output.flush().await?;
    let file = format!("tasks/{}.{extension}", step.grant.step.task.name());
    step.commit_content(upload, output.stored, output.digester.finish(), |content| TaskChange::Publish {
        file,
        content,
    })
    .await
}

async fn fetch(link: &Link, result: &PartResult) -> Result<RecordBatch, StepError> {
    // A result is a single chunk, which therefore has the digest of the whole content.
    let bytes = link.chunk(result.content.id, result.content.digest).await?;
    blocking(move || table::decode_shared(bytes).map_err(StepError::fatal)).await
}

/// Adds the columns that `rows` lacks. The first `kept` ones are matched by position, because they are renamed only if a
/// prediction has the same name.
fn with_schema(rows: &RecordBatch, schema: SchemaRef, kept: usize) -> Result<RecordBatch, StepError> {
    if rows.num_columns() > schema.fields().len() {
        return Err(StepError::fatal("the model's outputs have different sizes for different queries"));
    }
    let own = rows.project(&Vec::from_iter(kept..rows.num_columns())).map_err(StepError::fatal)?;
    let own = schema.fields().iter().skip(kept).map(|field| column_or_nulls(&own, field));
    let columns = rows.columns().iter().take(kept).cloned().chain(own).collect();
    RecordBatch::try_new(schema, columns).map_err(StepError::fatal)
}

/// The output file, of which each chunk is stored when it is full.
struct OutputChunks<'a> {
    upload: &'a Upload,
    pending: Vec<u8>,
    digester: Digester,
    stored: Vec<Chunk>,
}

impl OutputChunks<'_> {
    async fn write(&mut self, mut bytes: &[u8]) -> Result<(), StepError> {
        while !bytes.is_empty() {
            let (head, rest) = bytes.split_at(bytes.len().min(CONTENT_CHUNK_BYTES - self.pending.len()));
            self.digester.update(head);
            self.pending.extend_from_slice(head);
            bytes = rest;
            if self.pending.len() == CONTENT_CHUNK_BYTES {
                self.flush().await?;
            }
        }
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), StepError> {
        if !self.pending.is_empty() {
            self.stored.push(self.upload.put(std::mem::take(&mut self.pending)).await?);
        }
        Ok(())
    }
}
