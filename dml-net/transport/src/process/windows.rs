//! Job objects. The system closes a job however the worker ends, and that kills its processes.

use std::io;

use dml_memory_limit::child::total_bytes;
use processkit::{ProcessGroup as Job, ProcessGroupOptions};
use tokio::process::{Child, Command};

// Flags of `CreateProcess`.
const BELOW_NORMAL_PRIORITY_CLASS: u32 = 0x4000;
const CREATE_NO_WINDOW: u32 = 0x0800_0000;

/// A process and its descendants, which are killed on drop.
pub struct ProcessGroup {
    job: Job,
    leader: u32,
}

impl ProcessGroup {
    /// Starts a command in a new job, whose processes can together commit `memory` bytes, or else the machine's memory.
    pub fn spawn(mut command: Command, memory: Option<u64>) -> io::Result<(Child, Self)> {
        let mut options = ProcessGroupOptions::default();
        if let Some(bytes) = memory.or_else(dml_memory_limit::process_limit) {
            options = options.max_memory(bytes);
        }
        let job = Job::with_options(options).map_err(io::Error::other)?;
        let priority = if super::is_background() { BELOW_NORMAL_PRIORITY_CLASS } else { 0 };
        // `Job::spawn` would discard these flags. The process joins the job while it is still loading.
        let child = command.creation_flags(CREATE_NO_WINDOW | priority).kill_on_drop(true).spawn()?;
        job.adopt(&child).map_err(io::Error::other)?;
        let leader = child.id().expect("a child has an ID until it is awaited");
        Ok((child, Self { job, leader }))
    }

    /// Returns the ID of the first process.
    pub fn leader(&self) -> u32 {
        self.leader
    }

    /// Returns a function that measures the memory of the processes. It blocks, and does not keep them alive.
    pub fn gauge(&self) -> impl FnOnce() -> u64 + Send + use<> {
        let members = self.job.members().unwrap_or_else(|_| vec![self.leader]);
        move || total_bytes(&members)
    }

    /// Suspends the processes. Like the next two methods, it passes over those that have exited.
    pub fn pause(&self) {
        let _ = self.job.suspend();
    }

    /// Undoes [`Self::pause`].
    pub fn resume(&self) {
        let _ = self.job.resume();
    }

    /// Kills the processes.
    pub fn kill(&self) {
        let _ = self.job.kill_all();
    }
}
