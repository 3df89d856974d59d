//! Process groups.

use std::io;

use dml_memory_limit::child::group_bytes;
use rustix::process::{Pid, Signal, getpriority_process, kill_process_group, setpriority_pgrp};
use tokio::process::{Child, Command};

/// The amount by which the nice value of a child in the background exceeds the worker's.
const NICENESS: i32 = 5;

/// A process and its descendants, which are killed on drop.
pub struct ProcessGroup(Pid);

impl ProcessGroup {
    /// Starts a command as the leader of a new group. Unix has no limit on a group's memory.
    pub fn spawn(mut command: Command, _memory: Option<u64>) -> io::Result<(Child, Self)> {
        let child = command.process_group(0).kill_on_drop(true).spawn()?;
        let leader = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        let leader = leader.expect("a child has an ID until it is awaited");
        if super::is_background() {
            // The child may have ended already.
            let _ = getpriority_process(None).and_then(|own| setpriority_pgrp(Some(leader), own + NICENESS));
        }
        Ok((child, Self(leader)))
    }

    /// Returns the ID of the first process.
    pub fn leader(&self) -> u32 {
        self.0.as_raw_nonzero().get().cast_unsigned()
    }

    /// Returns a function that measures the memory of the processes. It blocks, and does not keep them alive.
    pub fn gauge(&self) -> impl FnOnce() -> u64 + Send + use<> {
        let leader = self.leader();
        move || group_bytes(leader)
    }

    /// Suspends the processes.
    pub fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// Undoes [`Self::pause`].
    pub fn resume(&self) {
        self.signal(Signal::CONT);
    }

    /// Kills the processes.
    pub fn kill(&self) {
        self.signal(Signal::KILL);
    }

    fn signal(&self, signal: Signal) {
        // This fails only if all processes have already exited.
        let _ = kill_process_group(self.0, signal);
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.kill();
    }
}
