//! Runs a child process in a process group of its own, and copies its output to the attempt's log.

use std::{ffi::OsStr, io, path::Path, pin::pin, process::Stdio, sync::Mutex, time::Duration};

use dml_net_protocol::{format::abbreviate, problem::Problem};
use dml_net_transport::{
    memory::{MemoryUse, Reservation, child::sacrifice_first},
    process::{ProcessGroup, Watchdog},
};
use futures_util::FutureExt;
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    process::Command,
};

use crate::{StepContext, StepError};

/// The length at which a line of output is cut.
const MAX_LINE_BYTES: usize = 2048;

/// The time for which output is still read after the command has ended. A process that has left the group can keep the
/// pipes open forever.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The interval at which a command's memory is measured, and the step by which its reservation grows.
const MEASUREMENT_INTERVAL: Duration = Duration::from_millis(100);
const GROWTH_BYTES: u64 = 16 << 20;

/// Runs a command to its end, and fails unless it exits with status 0. All processes in its group are killed when it
/// ends, the future is dropped or the worker dies. In the last case, `cleanup` runs and `directory` is removed.
pub(super) async fn run(
    mut command: Command,
    directory: &Path,
    cleanup: &[&OsStr],
    context: &StepContext,
) -> Result<(), StepError> {
    let path = Path::new(command.as_std().get_program());
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let (mut child, group) = ProcessGroup::spawn(command, None)
        .map_err(|error| StepError::new(format!("cannot start {name}: {error}")))?;
    let watchdog = Watchdog::start(&group, directory, cleanup);
    context.progress(format!("running {name}"));

    let last_error = Mutex::new(String::new());
    let log = |line: &str| {
        context.log(line);
        context.progress(line);
    };
    let stdout = read_lines(child.stdout.take().expect("stdout is piped"), log);
    let stderr = read_lines(child.stderr.take().expect("stderr is piped"), |line| {
        log(line);
        line.clone_into(&mut last_error.lock().expect("lock poisoned"));
    });
    let mut output = pin!(futures_util::future::try_join(stdout, stderr));
    let mut is_drained = false;
    let mut accounting = Box::pin(account(&group, context));
    let status = loop {
        tokio::select! {
            status = child.wait() => break status?,
            problem = &mut accounting => {
                return Err(StepError::new(format!("{name} was stopped: {problem}; set requires.memory to reserve its memory first")));
            }
            read = &mut output, if !is_drained => {
                read?;
                is_drained = true;
            }
        }
    };
    drop(accounting);
    context.release_working_memory();
    // Background processes hold the pipes open until they are killed.
    drop(group);
    drop(watchdog);
    if !is_drained && let Ok(read) = tokio::time::timeout(DRAIN_TIMEOUT, output).await {
        read?;
    }
    if status.success() {
        return Ok(());
    }
    let outcome = match status.code() {
        Some(code) => format!("exited with status {code}"),
        None => format!("was killed by {}", status.to_string().replace("signal:", "signal")),
    };
    let reason = abbreviate(&last_error.lock().expect("lock poisoned"), 300);
    let reason = if reason.is_empty() { "see the step's log" } else { &reason };
    Err(StepError::new(format!("{name} {outcome}: {reason}")))
}

/// Grows the attempt's reservation with the memory of `group`, which is paused while that is not free. Returns only if the
/// memory is refused.
async fn account(group: &ProcessGroup, context: &StepContext) -> Problem {
    sacrifice_first(group.leader());
    let memory = context.memory();
    loop {
        tokio::time::sleep(MEASUREMENT_INTERVAL).await;
        let bytes = tokio::task::spawn_blocking(group.gauge()).await.unwrap_or(0);
        if bytes <= memory.bytes() {
            continue;
        }
        let mut growth = pin!(charge(memory, bytes, context.declared_memory()));
        let grown = match growth.as_mut().now_or_never() {
            Some(grown) => grown,
            None => {
                context.log("paused until the worker has free memory");
                group.pause();
                let grown = growth.await;
                group.resume();
                grown
            }
        };
        if let Err(problem) = grown {
            return problem;
        }
    }
}

/// Charges the `bytes` that a command is using, and waits until it may use more.
async fn charge(memory: &Reservation, bytes: u64, declared: Option<u64>) -> Result<(), Problem> {
    if Some(bytes) <= declared {
        memory.set(bytes);
        return Ok(());
    }
    let ceiling = memory.budget().ceiling(MemoryUse::Step);
    memory.set(bytes.min(ceiling).max(memory.bytes()));
    if memory.budget().can_overdraw(0) {
        return Ok(());
    }
    memory.grow_to((bytes + 1).next_multiple_of(GROWTH_BYTES).min(ceiling).max(bytes)).await
}

/// Calls `on_line` with each line that is not empty. A carriage return also ends a line, as in a progress bar.
async fn read_lines(mut pipe: impl AsyncRead + Unpin, on_line: impl Fn(&str)) -> io::Result<()> {
    let mut buffer = vec![0; 8192];
    let mut line = Vec::new();
    let finish = |line: &mut Vec<u8>| {
        let ellipsis = if line.len() > MAX_LINE_BYTES { "…" } else { "" };
        line.truncate(MAX_LINE_BYTES);
        if !line.is_empty() {
            on_line(&format!("{}{ellipsis}", String::from_utf8_lossy(line)));
        }
        line.clear();
    };
    loop {
        let length = pipe.read(&mut buffer).await?;
        if length == 0 {
            finish(&mut line);
            return Ok(());
        }
        for &byte in &buffer[..length] {
            if byte == b'\n' || byte == b'\r' {
                finish(&mut line);
            } else if line.len() <= MAX_LINE_BYTES {
                line.push(byte);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use dml_net_transport::memory::MemoryBudget;

    use super::*;

    #[tokio::test]
    async fn a_command_is_stopped_only_if_the_machine_lacks_its_undeclared_memory() {
        let budget = MemoryBudget::new(300 << 20);
        let memory = budget.reservation(MemoryUse::Step);
        assert!(charge(&memory, 199 << 20, None).await.is_ok());
        let refused = charge(&memory, 250 << 20, None).await.unwrap_err();
        assert!(refused.detail.contains("use a worker with more memory"));
        assert!(charge(&memory, 250 << 20, Some(250 << 20)).await.is_ok());
        budget.allow_overdraft(|| 1 << 30);
        assert!(charge(&memory, 900 << 20, None).await.is_ok());
        assert!(memory.bytes() < budget.capacity(), "requests keep a share");
    }
}
