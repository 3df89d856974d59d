//! Tells the user of a build without `--release` when its speed starts to matter.

use std::sync::Once;

use crate::cli::console::Console;

/// The size from which a table takes noticeably longer than with a release build.
const LARGE_TABLE_BYTES: u64 = 4 << 20;

/// Recommends `--release`, at most once, if this process is about to work on a large table.
pub(crate) fn note_large_table(console: &Console, bytes: u64) {
    static NOTED: Once = Once::new();
    if cfg!(debug_assertions) && bytes >= LARGE_TABLE_BYTES {
        NOTED.call_once(|| {
            console.eprint(
                "note: this quick build is slow on large tables; `cargo run --release` gives the same results faster",
            );
        });
    }
}
