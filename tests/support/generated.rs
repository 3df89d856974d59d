//! Keeps the generated regions of the manual up to date. Test binaries include this file with `#[path]`.

use std::{
    env, fs,
    path::Path,
    sync::{Mutex, PoisonError},
};

const END: &str = "<!-- end generated -->";

/// Serializes the tests that rewrite different regions of one page.
static PAGES: Mutex<()> = Mutex::new(());

/// Asserts that `text` lies between the lines `<!-- generated: NAME -->` and `<!-- end generated -->` of `page`, a path
/// relative to the repository's root. With `DML_REWRITE=1`, writes it there instead.
#[track_caller]
#[allow(unreachable_pub, clippy::unwrap_used, reason = "a module of several test binaries")]
pub fn check(page: &str, name: &str, text: &str) {
    let _pages = PAGES.lock().unwrap_or_else(PoisonError::into_inner);
    let mut directories = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    let path = directories.find(|directory| directory.join("docs/SUMMARY.md").exists()).unwrap().join(page);
    // Git may have checked the page out with CRLF.
    let committed = fs::read_to_string(&path).unwrap().replace("\r\n", "\n");
    let start = format!("<!-- generated: {name} -->\n");
    let parts = committed.split_once(&start).and_then(|(before, rest)| Some((before, rest.split_once(END)?)));
    assert!(parts.is_some(), "{page} has no generated region named {name}");
    let (before, (old, after)) = parts.unwrap();
    // Without the blank lines, a marker could be read as a row of a table.
    let new = format!("\n{}\n\n", text.trim());
    if env::var_os("DML_REWRITE").is_some() {
        fs::write(&path, format!("{before}{start}{new}{END}{after}")).unwrap();
        return;
    }
    let equal_lines = old.lines().zip(new.lines()).take_while(|(old, new)| old == new).count();
    assert!(
        old == new,
        "{page}: the region {name} is out of date:\n  was {}\n  is  {}\nRun this test with DML_REWRITE=1 to update it.",
        old.lines().nth(equal_lines).unwrap_or("(the end)"),
        new.lines().nth(equal_lines).unwrap_or("(the end)"),
    );
}
