//! Joins the records of a task's parts. A task counts only as a whole, because a part of a sorted table is a biased sample.

use std::collections::{BTreeMap, BTreeSet};

use super::{DriftRecord, HOUR_MS};

/// The time beyond the requested records in which the earlier parts of their tasks are looked for.
const MAX_TASK_MS: i64 = 24 * HOUR_MS;

/// The percentage of a task's parts that must have a record. A killed worker loses its latest ones.
const MIN_PARTS_PERCENT: usize = 99;

/// The records that have been read so far, newest first. A task has one, with the time of its last part.
#[derive(Default)]
pub(super) struct Scan {
    records: Vec<DriftRecord>,
    /// For each task, the index of its record and the parts in that.
    tasks: BTreeMap<String, (usize, BTreeSet<u32>)>,
    /// The indices of the records that lack too many parts.
    incomplete: BTreeSet<usize>,
    /// The time of the first record that was not requested.
    end_ms: Option<i64>,
}

impl Scan {
    /// Adds the next older record. Returns `false` if no more are needed.
    pub(super) fn add(&mut self, record: DriftRecord, is_requested: bool) -> bool {
        let time_ms = record.time_ms;
        self.end_ms = self.end_ms.or((!is_requested).then_some(time_ms));
        match record.task.clone() {
            Some(task) if self.end_ms.is_none() || self.tasks.contains_key(&task.id) => {
                let (at, parts) = self.tasks.entry(task.id).or_insert((self.records.len(), BTreeSet::new()));
                // A part that was computed twice counts once.
                let is_new = parts.insert(task.part);
                if *at == self.records.len() {
                    self.records.push(record);
                    self.incomplete.insert(*at);
                } else if is_new {
                    self.records[*at].sample.merge(record.sample);
                }
                if 100 * parts.len() >= MIN_PARTS_PERCENT * task.parts {
                    self.incomplete.remove(at);
                }
            }
            None if self.end_ms.is_none() => self.records.push(record),
            Some(_) | None => {}
        }
        self.end_ms.is_none_or(|end_ms| !self.incomplete.is_empty() && end_ms - time_ms < MAX_TASK_MS)
    }

    pub(super) fn finish(self) -> Vec<DriftRecord> {
        let complete = self.records.into_iter().enumerate().filter(|(at, _)| !self.incomplete.contains(at));
        complete.map(|(_, record)| record).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Never change this file. A new format gets one of its own.
    const FIXTURE: &str = include_str!("record-1.json");

    #[test]
    fn a_task_counts_once_it_is_complete_and_each_part_once() {
        let stored: DriftRecord = serde_json::from_str(FIXTURE).unwrap();
        assert_eq!(serde_json::to_string(&stored).unwrap(), FIXTURE.trim_end());
        let queries = |parts: &[u32]| {
            let mut scan = Scan::default();
            for (at, part) in parts.iter().enumerate() {
                let mut record = stored.clone();
                record.task.as_mut().unwrap().part = *part;
                assert_eq!(scan.add(record, at == 0), *part == 1);
            }
            Vec::from_iter(scan.finish().iter().map(|record| record.sample.queries))
        };
        assert!(queries(&[1, 1]).is_empty());
        assert_eq!(queries(&[1, 1, 0]), [8]);
    }
}
