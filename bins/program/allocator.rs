//! Makes the allocators of a small worker return freed memory at once.
//!
//! By default they keep it for reuse, which is faster. The memory budget counts it as free, though, and would give it to
//! a child process or to SQLite. Without unsafe code, they can be configured only through the environment at start-up.

use std::{env, os::unix::process::CommandExt, process::Command};

use dml_net::worker::Resources;

use crate::resources::parse_size;

/// The memory limit above which a worker's headroom covers what the allocators keep.
const MAX_SMALL_LIMIT: u64 = 2 << 30;

const PURGE_DELAY: &str = "MIMALLOC_PURGE_DELAY";

/// The settings for mimalloc, and for glibc's allocator, which SQLite uses.
const SETTINGS: [(&str, &str); 3] =
    [(PURGE_DELAY, "0"), ("MALLOC_TRIM_THRESHOLD_", "1048576"), ("MALLOC_ARENA_MAX", "1")];

/// Executes this program again with the settings if memory is small, unless the user has chosen a purge delay. Call it
/// before reading any input, including a configuration file, which may be a pipe.
pub fn configure() {
    let mut resources = Resources::default();
    resources.memory = stated_limit();
    if env::var_os(PURGE_DELAY).is_some() || resources.memory_limit() > MAX_SMALL_LIMIT {
        return;
    }
    let mut arguments = env::args_os();
    if let (Ok(program), Some(name)) = (env::current_exe(), arguments.next()) {
        // If the dynamic loader was run explicitly, that is the executable.
        if program.file_name().is_some_and(|file| file.as_encoded_bytes().starts_with(b"ld-")) {
            return;
        }
        let unset = SETTINGS.into_iter().filter(|(variable, _)| env::var_os(variable).is_none());
        // This returns only on failure, and the program then runs with the defaults.
        let _ = Command::new(program).arg0(name).args(arguments).envs(unset).exec();
    }
}

/// Returns the value of `--memory` or of its variable.
fn stated_limit() -> Option<u64> {
    let arguments: Vec<String> = env::args_os().filter_map(|argument| argument.into_string().ok()).collect();
    let mut words =
        arguments.iter().flat_map(|argument| argument.splitn(2, '=')).skip_while(|word| *word != "--memory");
    let variable = env::var("DML_MEMORY").ok();
    parse_size(words.nth(1).or(variable.as_deref())?).ok()
}
