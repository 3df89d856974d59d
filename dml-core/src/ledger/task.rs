//! Batch tasks: their finished parts, and the publication of their output.
//!
//! Any number of workers may compute the same part or output. The first result that the ledger applies counts, so a
//! task has exactly one output however often it is reassigned.

use alloc::{collections::BTreeMap, string::String, vec, vec::Vec};
use core::ops::Bound;

use serde::{Deserialize, Serialize};

use super::{
    Ledger,
    command::{Actor, Batch, Outcome, Rejection},
    content::ContentRef,
    deployment::{MAX_REASON_BYTES, ModelVersion},
    entry::{Annotations, Version},
    name::{InvalidInput, Key, Namespace},
    notes::notes_bytes,
};
use crate::note::Note;

/// The maximum number of parts in a task.
pub const MAX_PARTS: u32 = 4096;

/// The estimated memory of a task without its parts and its error, including its entries in the indices.
const TASK_BYTES: u64 = 640;

/// The estimated memory of a finished part, including its entry in the index of content.
const PART_BYTES: u64 = 192;

/// The durable state of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BatchTask {
    /// The position among all tasks in order of submission.
    pub number: u64,
    /// The name of the deployment, which has the same owner.
    pub deployment: String,
    /// The version that predicts the queries.
    pub model: ModelVersion,
    /// The number of queries.
    pub queries: u64,
    /// The number of queries in finished parts.
    pub queries_done: u64,
    /// The number of those that failed.
    pub queries_failed: u64,
    /// The user who submitted the task.
    pub author: String,
    /// The time of submission on the leader's clock, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The content that describes the parts. `None` once the task has ended.
    pub input: Option<ContentRef>,
    /// The result of each part that is finished. Empty once the task has ended.
    pub parts: Vec<Option<PartResult>>,
    /// The task's outcome and its time, once it has ended.
    pub end: Option<(TaskEnd, u64)>,
    /// The description and tags.
    #[serde(default, skip_serializing_if = "Annotations::is_empty")]
    pub annotations: Annotations,
    /// The notes on reading the queries and, once the task has ended, on their values.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Note>,
    /// Set if a run of a workflow with `cleanup` created it.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub is_temporary: bool,
}

impl BatchTask {
    /// Returns the indices of the parts that have no result.
    pub fn unfinished_parts(&self) -> impl Iterator<Item = u32> {
        (0..).zip(&self.parts).filter(|(_, result)| result.is_none()).map(|(index, _)| index)
    }

    pub(super) fn contents(&self) -> impl Iterator<Item = ContentRef> {
        self.input.into_iter().chain(self.parts.iter().flatten().map(|part| part.content))
    }

    pub(super) fn bytes(&self) -> u64 {
        let state = match &self.end {
            None => reserved_bytes(self.parts.len() as u64),
            Some((TaskEnd::Failed(reason), _)) => TASK_BYTES + reason.len() as u64,
            Some((TaskEnd::Succeeded(_) | TaskEnd::Cancelled, _)) => TASK_BYTES,
        };
        state + self.annotations.bytes() + notes_bytes(&self.notes)
    }
}

/// Returns the memory that an unfinished task reserves, so that it can always end, even in a full ledger. The space for
/// the reason of a failure also covers the output file.
pub(super) fn reserved_bytes(parts: u64) -> u64 {
    TASK_BYTES + MAX_REASON_BYTES as u64 + parts * PART_BYTES
}

/// The stored predictions of one part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PartResult {
    /// The predictions.
    pub content: ContentRef,
    /// The number of queries.
    pub queries: u64,
    /// The number of queries that failed.
    pub failed: u64,
}

impl PartResult {
    /// Creates a result.
    pub fn new(content: ContentRef, queries: u64, failed: u64) -> Self {
        Self { content, queries, failed }
    }
}

/// The outcome of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum TaskEnd {
    /// The output is the versioned file with this name.
    Succeeded(String),
    /// The task failed for this reason.
    Failed(String),
    /// The user cancelled the task.
    Cancelled,
}

/// A change to a task. Only [`Self::Remove`] affects one that has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum TaskChange {
    /// Create the task.
    Submit {
        /// The name of the deployment.
        deployment: String,
        /// The version that predicts the queries.
        model: ModelVersion,
        /// The content that describes the parts.
        input: ContentRef,
        /// The number of queries.
        queries: u64,
        /// The number of parts.
        parts: u32,
    },
    /// Record the result of a part, unless it has one.
    FinishPart {
        /// The part's index.
        index: u32,
        /// The result.
        result: PartResult,
    },
    /// Add the output as a version of a file, and end the task.
    Publish {
        /// The name of the file.
        file: String,
        /// The output.
        content: ContentRef,
    },
    /// End the task for this reason.
    Fail(String),
    /// End the task at the user's request.
    Cancel,
    /// Remove a task that has ended.
    Remove,
}

impl TaskChange {
    pub(super) fn content(&self) -> Option<ContentRef> {
        match self {
            Self::Submit { input: content, .. } | Self::Publish { content, .. } => Some(*content),
            Self::FinishPart { result, .. } => Some(result.content),
            Self::Fail(_) | Self::Cancel | Self::Remove => None,
        }
    }

    pub(super) fn check(&self) -> Result<(), InvalidInput> {
        let is_valid = match self {
            Self::Submit { parts, .. } => (1..=MAX_PARTS).contains(parts),
            Self::Publish { file, .. } => Namespace::File.check(file, char::is_alphanumeric).is_ok(),
            Self::Fail(reason) => reason.len() <= MAX_REASON_BYTES,
            Self::FinishPart { .. } | Self::Cancel | Self::Remove => true,
        };
        is_valid.then_some(()).ok_or(InvalidInput::Metadata)
    }
}

/// The keys of tasks by [`BatchTask::number`].
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct TaskIndex {
    by_owner: BTreeMap<(String, u64), Key>,
    unfinished_by_deployment: BTreeMap<(Key, u64), Key>,
}

impl TaskIndex {
    pub(super) fn new(tasks: &BTreeMap<Key, BatchTask>) -> Self {
        let mut index = Self::default();
        tasks.iter().for_each(|(key, task)| index.insert(key, task));
        index
    }

    fn insert(&mut self, key: &Key, task: &BatchTask) {
        self.by_owner.insert((key.owner().into(), task.number), key.clone());
        if task.end.is_none() {
            self.unfinished_by_deployment.insert(queue_position(key, task), key.clone());
        }
    }
}

fn queue_position(key: &Key, task: &BatchTask) -> (Key, u64) {
    (key.sibling(Namespace::Deployment, &task.deployment), task.number)
}

impl Ledger {
    /// Returns the number of tasks that have ever been submitted.
    pub fn submitted_tasks(&self) -> u64 {
        self.data.submitted_tasks
    }

    /// Returns the task with this key, without checking access rights.
    pub fn task(&self, key: &Key) -> Option<&BatchTask> {
        self.data.tasks.get(key)
    }

    /// Returns an owner's tasks whose numbers are below `before`, newest first.
    pub fn tasks_of(&self, owner: &str, before: u64) -> impl Iterator<Item = (&Key, &BatchTask)> {
        let range =
            (Bound::Included((owner.into(), 0)), Bound::Excluded((String::from(owner), before.max(1))));
        self.task_index.by_owner.range(range).rev().filter_map(|(_, key)| self.data.tasks.get_key_value(key))
    }

    /// Returns a deployment's tasks that have not ended, oldest first.
    pub fn unfinished_tasks(&self, deployment: &Key) -> impl Iterator<Item = (&Key, &BatchTask)> + use<'_> {
        let range = (deployment.clone(), 0)..=(deployment.clone(), u64::MAX);
        let keys = self.task_index.unfinished_by_deployment.range(range);
        keys.filter_map(|(_, key)| self.data.tasks.get_key_value(key))
    }

    pub(super) fn change_task(
        &mut self,
        actor: &Actor,
        key: &Key,
        change: &TaskChange,
        notes: &[Note],
        batch: &Batch,
    ) -> Outcome {
        let Some(task) = self.data.tasks.get(key) else {
            return self.submit(actor, key, change, notes, batch);
        };
        match change {
            TaskChange::Remove if task.end.is_none() => return Err(Rejection::Unfinished),
            TaskChange::Remove => {
                self.bytes -= key.bytes() + task.bytes();
                self.task_index.by_owner.remove(&(key.owner().into(), task.number));
                self.data.tasks.remove(key);
            }
            _ if task.end.is_some() => {}
            TaskChange::Submit { .. } => {}
            TaskChange::FinishPart { index, result } => self.finish_part(key, *index, *result)?,
            TaskChange::Publish { .. } if task.unfinished_parts().next().is_some() => {
                return Err(Rejection::Unfinished);
            }
            TaskChange::Publish { file, content } => {
                self.check_content(content)?;
                let file_key = key.sibling(Namespace::File, file);
                let output = Version {
                    number: self.next_number(&file_key),
                    content: Some(*content),
                    author: task.author.clone(),
                    created_ms: batch.time_ms,
                    details: String::new(),
                    is_temporary: task.is_temporary,
                    annotations: Annotations::default(),
                };
                let author = output.author.clone();
                let number = self.insert(&file_key, output);
                self.on_new_version(&file_key, number, &author, batch);
                self.end_task(key, TaskEnd::Succeeded(file.clone()), notes, batch);
            }
            TaskChange::Fail(reason) => self.end_task(key, TaskEnd::Failed(reason.clone()), notes, batch),
            TaskChange::Cancel => self.end_task(key, TaskEnd::Cancelled, notes, batch),
        }
        Ok(0)
    }

    fn submit(
        &mut self,
        actor: &Actor,
        key: &Key,
        change: &TaskChange,
        notes: &[Note],
        batch: &Batch,
    ) -> Outcome {
        let TaskChange::Submit { deployment, model, input, queries, parts } = change else {
            return Err(Rejection::NoName);
        };
        let target = self.deployment(&key.sibling(Namespace::Deployment, deployment));
        target.and_then(|target| target.serving.as_ref()).ok_or(Rejection::NotServing)?;
        self.model_content(key, model).ok_or(Rejection::NoVersion)?;
        self.check_content(input)?;
        self.data.submitted_tasks += 1;
        let task = BatchTask {
            number: self.data.submitted_tasks,
            deployment: deployment.clone(),
            model: model.clone(),
            queries: *queries,
            queries_done: 0,
            queries_failed: 0,
            author: actor.name.clone(),
            created_ms: batch.time_ms,
            input: Some(*input),
            parts: vec![None; *parts as usize],
            end: None,
            notes: notes.into(),
            is_temporary: self.is_temporary(actor),
            annotations: Annotations::default(),
        };
        self.insert_task(key, task);
        Ok(0)
    }

    pub(super) fn insert_task(&mut self, key: &Key, task: BatchTask) {
        self.bytes += key.bytes() + task.bytes();
        self.referenced.extend(task.contents().map(|content| content.id));
        self.task_index.insert(key, &task);
        self.data.tasks.insert(key.clone(), task);
    }

    fn finish_part(&mut self, key: &Key, index: u32, result: PartResult) -> Result<(), Rejection> {
        self.check_content(&result.content)?;
        let task = self.data.tasks.get_mut(key).ok_or(Rejection::NoName)?;
        if let Some(part @ None) = task.parts.get_mut(index as usize) {
            *part = Some(result);
            task.queries_done = task.queries_done.saturating_add(result.queries);
            task.queries_failed = task.queries_failed.saturating_add(result.failed);
            self.referenced.insert(result.content.id);
        }
        Ok(())
    }

    /// Ends an unfinished task, and releases its input and its parts.
    fn end_task(&mut self, key: &Key, end: TaskEnd, notes: &[Note], batch: &Batch) {
        let Some(task) = self.data.tasks.get_mut(key) else { return };
        let contents: Vec<ContentRef> = task.contents().collect();
        self.bytes -= task.bytes();
        task.notes.extend_from_slice(notes);
        task.input = None;
        task.parts = Vec::new();
        task.end = Some((end, batch.time_ms));
        self.bytes += task.bytes();
        self.task_index.unfinished_by_deployment.remove(&queue_position(key, task));
        for content in contents {
            self.referenced.remove(&content.id);
            self.release(content);
        }
    }
}
