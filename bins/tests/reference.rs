//! Generates the manual's reference for commands, capabilities, metrics and hyperparameters, and compares it with the committed pages.
//! `DML_REWRITE=1 cargo test --test programs reference::` updates them.

mod capabilities;
mod commands;
mod hyperparameters;
#[cfg(target_os = "linux")] // Other systems have no process metrics.
mod metrics;

/// Formats a Markdown table and a blank line, or nothing if there are no rows.
fn table<const N: usize>(headings: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let line = |row: [String; N]| format!("| {} |\n", row.map(|cell| cell.replace('|', "\\|")).join(" | "));
    let rows: String = rows.into_iter().map(line).collect();
    if rows.is_empty() {
        return rows;
    }
    format!("| {} |\n{}|\n{rows}\n", headings.join(" | "), "|---".repeat(N))
}

/// Converts plain text, which may have code spans, to Markdown. Options, identifiers, URLs and words that would be read
/// as markup become code.
fn markdown(text: &str) -> String {
    let convert_word = |chunk: &str| {
        let word = chunk.trim().trim_start_matches(['(', '[']).trim_end_matches([')', '.', ',', ';', ':']);
        let word = if word.contains('[') { word } else { word.trim_end_matches(']') };
        let is_code = word.contains("--")
            || word.contains("://")
            || word.contains(['<', '*', '$', '~', '_', '@', '\\']);
        if is_code { chunk.replacen(word, &format!("`{word}`"), 1) } else { chunk.into() }
    };
    let convert_span = |(index, span): (usize, &str)| match index % 2 {
        0 => span.split_inclusive(char::is_whitespace).map(convert_word).collect(),
        _ => format!("`{span}`"),
    };
    text.split('`').enumerate().map(convert_span).collect()
}

#[test]
fn markup_is_escaped() {
    assert_eq!(
        markdown("Use <N>, `dml --json` or NAME[@VERSION] [default: half of --memory]"),
        "Use `<N>`, `dml --json` or `NAME[@VERSION]` [default: half of `--memory`]"
    );
    assert_eq!(table(["A"], [["x|y".into()]]), "| A |\n|---|\n| x\\|y |\n\n");
}
