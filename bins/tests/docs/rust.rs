//! Every Rust block of the README and the manual compiles, because `snippets.rs` repeats it.

#[rustfmt::skip]
mod snippets;

use super::{blocks, pages};

/// The allocator comes from the program `dml`, because a test binary must keep its own.
const COMPILED: [&str; 2] = [include_str!("rust/snippets.rs"), include_str!("../../dml.rs")];

/// Removes the comments, all white space, and the commas before a closing brace.
fn normalized(code: &str) -> String {
    let lines = code.lines().map(|line| line.split_once(" // ").map_or(line, |(code, _)| code));
    String::from_iter(lines.flat_map(str::split_whitespace)).replace(",}", "}")
}

#[test]
fn every_block_is_compiled() {
    let compiled = normalized(&COMPILED.concat());
    let mut count = 0;
    for page in pages() {
        for block in blocks(&page).into_iter().filter(|block| block.info.starts_with("rust")) {
            for paragraph in block.lines.join("\n").split("\n\n") {
                let is_compiled = compiled.contains(&normalized(paragraph));
                assert!(is_compiled, "{page}: add this to bins/tests/docs/rust/snippets.rs:\n{paragraph}");
            }
            count += 1;
        }
    }
    assert!(count > 10, "{count} blocks");
}
