//! The memory of child processes. A process that has ended counts as zero.

use std::fs;

use sysinfo::{Pid, ProcessRefreshKind, ProcessesToUpdate, System};

/// Makes the kernel kill a process, and not its parent, if memory runs out. A sandbox may forbid that.
pub fn sacrifice_first(process: u32) {
    let _ = fs::write(format!("/proc/{process}/oom_score_adj"), "1000");
}

/// Returns the memory of a process. On Linux, that excludes its mapped files.
pub fn resident_bytes(process: u32) -> u64 {
    if cfg!(target_os = "linux") {
        field(process, "status", "RssAnon:").unwrap_or(0)
    } else {
        total_bytes(&[process])
    }
}

/// Returns the resident memory of these processes, on any system.
pub fn total_bytes(processes: &[u32]) -> u64 {
    let processes = Vec::from_iter(processes.iter().copied().map(Pid::from_u32));
    let Ok(mut system) = System::new() else { return 0 };
    let memory = ProcessRefreshKind::nothing().with_memory();
    let _ = system.refresh_processes_specifics(ProcessesToUpdate::Some(&processes), false, memory);
    processes.iter().filter_map(|id| system.process(*id)).map(|process| process.memory()).sum()
}

/// Returns the memory of all processes in a group. It looks at each process of the system.
#[cfg(unix)]
pub fn group_bytes(group: u32) -> u64 {
    let members: Vec<u32> = processes().filter(|process| group_of(*process) == Some(group)).collect();
    if !cfg!(target_os = "linux") {
        return total_bytes(&members);
    }
    if let [only] = members[..] {
        return resident_bytes(only);
    }
    // Forked processes share pages. The proportional size counts those once, but is slower to read.
    let share =
        |process| field(process, "smaps_rollup", "Pss_Anon:").unwrap_or_else(|| resident_bytes(process));
    members.into_iter().map(share).sum()
}

/// Returns the memory of all processes in the cgroup of this one.
pub(crate) fn cgroup_bytes() -> u64 {
    let cgroup = |process: u32| fs::read(format!("/proc/{process}/cgroup")).ok();
    let own = cgroup(std::process::id());
    processes().filter(|process| cgroup(*process) == own).map(resident_bytes).sum()
}

#[cfg(not(target_os = "linux"))]
fn processes() -> impl Iterator<Item = u32> {
    let ids = |mut system: System| {
        let _ =
            system.refresh_processes_specifics(ProcessesToUpdate::All, false, ProcessRefreshKind::nothing());
        Vec::from_iter(system.processes().keys().map(|id| id.as_u32()))
    };
    System::new().into_iter().flat_map(ids)
}

#[cfg(target_os = "linux")]
fn processes() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

#[cfg(target_os = "linux")]
fn group_of(process: u32) -> Option<u32> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    // The program's name is in parentheses, and may contain anything. The state and the parent follow it.
    stat.rsplit_once(')')?.1.split_whitespace().nth(2)?.parse().ok()
}

#[cfg(all(unix, not(target_os = "linux")))]
fn group_of(process: u32) -> Option<u32> {
    use rustix::process::{Pid, getpgid};
    let group = getpgid(Some(Pid::from_raw(process.cast_signed())?)).ok()?;
    Some(group.as_raw_nonzero().get().cast_unsigned())
}

fn field(process: u32, file: &str, name: &str) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{process}/{file}")).ok()?;
    let kibibytes = text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?;
    Some(kibibytes.parse::<u64>().ok()? << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_portable_measurement_sees_an_allocation() {
        let _allocation = std::hint::black_box(vec![1_u8; 64 << 20]);
        assert!((64 << 20..1 << 30).contains(&total_bytes(&[std::process::id()])));
        assert_eq!(total_bytes(&[]), 0);
    }
}
