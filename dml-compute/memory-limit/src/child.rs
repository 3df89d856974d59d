//! The memory of child processes. Only Linux reports it; elsewhere it counts as zero.

use std::fs;

/// Makes the kernel kill a process, and not its parent, if memory runs out. A sandbox may forbid that.
pub fn sacrifice_first(process: u32) {
    let _ = fs::write(format!("/proc/{process}/oom_score_adj"), "1000");
}

/// Returns the memory of a process without its mapped files.
pub fn resident_bytes(process: u32) -> u64 {
    field(process, "status", "RssAnon:").unwrap_or(0)
}

/// Returns the memory of all processes in a group. It reads a file for each process of the system.
pub fn group_bytes(group: u32) -> u64 {
    let members: Vec<u32> = processes().filter(|process| group_of(*process) == Some(group)).collect();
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

fn processes() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

fn group_of(process: u32) -> Option<u32> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    // The program's name is in parentheses, and may contain anything. The state and the parent follow it.
    stat.rsplit_once(')')?.1.split_whitespace().nth(2)?.parse().ok()
}

fn field(process: u32, file: &str, name: &str) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{process}/{file}")).ok()?;
    let kibibytes = text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?;
    Some(kibibytes.parse::<u64>().ok()? << 10)
}
