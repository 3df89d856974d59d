//! Checks the crate's layering by reading its sources: imports point down, and import cycles stay small.
//!
//! Unit tests are exempt, because they may assemble a whole cluster. `mod` declarations are not imports. Re-exports must
//! point down too, but do not count toward cycles. This file needs only `std`, so `rustc --test` can build it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

/// Top-level modules, highest layer first. A module may import only from later rows.
const LAYERS: &[&[&str]] = &[
    &["service", "cluster", "snapshot"],
    &["api", "console"],
    &["worker", "autoscale"],
    &["workflows"],
    &["serving"],
    &["db"],
    &["client", "link"],
    &["transport"],
    &["discovery", "telemetry", "sql"],
    &["protocol"],
];

/// Maximum number of files in an import cycle (a strongly connected component).
const MAX_CYCLE: usize = 10;

/// The segments of a path, starting at the crate root.
type ModulePath = Vec<String>;

/// Source text by module. The empty path is `lib.rs`.
type Sources = BTreeMap<ModulePath, String>;

/// A path that a file mentions, in a `use` declaration or inline.
struct Import {
    path: ModulePath,
    /// The name it is bound to.
    name: String,
    is_reexport: bool,
}

fn is_word_char(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Returns the length in bytes of the comment, literal or token at the start of `text`.
fn token_len(text: &str) -> usize {
    let through =
        |from: usize, end: &str| text[from..].find(end).map_or(text.len(), |at| from + at + end.len());
    let after_prefix = text.strip_prefix("br").or(text.strip_prefix('r')).unwrap_or_default();
    let after_hashes = after_prefix.trim_start_matches('#');
    let first_len = text.chars().next().map_or(0, char::len_utf8);
    if text.starts_with("//") {
        through(2, "\n")
    } else if text.starts_with("/*") {
        through(2, "*/")
    } else if after_hashes.starts_with('"') {
        let hashes = "#".repeat(after_prefix.len() - after_hashes.len());
        through(text.len() - after_hashes.len() + 1, &format!("\"{hashes}"))
    } else if text.starts_with('"') {
        let mut at = 1;
        while text.as_bytes()[at] != b'"' {
            at += if text.as_bytes()[at] == b'\\' { 2 } else { 1 };
        }
        at + 1
    } else if text.starts_with("'\\") {
        through(3, "'")
    } else if text.starts_with('\'') && text.chars().nth(2) == Some('\'') {
        through(1, "'")
    } else if text.starts_with("::") {
        2
    } else {
        text.find(|c| !is_word_char(c)).unwrap_or(text.len()).max(first_len)
    }
}

/// Splits source text into tokens, without whitespace, comments and `#[cfg(test)]` items.
fn tokenize(mut text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    // The brace depth within the test-only item that is being skipped.
    let mut skipping = None;
    while !text.is_empty() {
        if text.starts_with("#[cfg(test)]") {
            skipping.get_or_insert(0);
        }
        let (token, rest) = text.split_at(token_len(text));
        text = rest;
        match (skipping, token) {
            (Some(0), ";") | (Some(1), "}") => skipping = None,
            (Some(depth), "{") => skipping = Some(depth + 1),
            (Some(depth), "}") => skipping = Some(depth - 1),
            (Some(_), _) => {}
            (None, _) if token.trim().is_empty() || token.starts_with("//") || token.starts_with("/*") => {}
            (None, _) => tokens.push(token),
        }
    }
    tokens
}

/// Parses the path or use tree at the start of `tokens`, and appends each leaf with its name to `leaves`.
fn parse_tree(tokens: &mut &[&str], mut path: ModulePath, leaves: &mut Vec<(ModulePath, String)>) {
    while let [token, rest @ ..] = *tokens {
        *tokens = rest;
        match *token {
            "{" => {
                while tokens[0] != "}" {
                    parse_tree(tokens, path.clone(), leaves);
                    *tokens = tokens.strip_prefix(&[","]).unwrap_or(tokens);
                }
                *tokens = &tokens[1..];
                return;
            }
            "super" => drop(path.pop()),
            "crate" => path.clear(),
            "self" => {}
            segment => path.push(segment.into()),
        }
        let Some(rest) = tokens.strip_prefix(&["::"]) else { break };
        *tokens = rest;
    }
    let mut name = path.last().cloned().unwrap_or_default();
    if let ["as", alias, rest @ ..] = *tokens {
        name = alias.to_string();
        *tokens = rest;
    }
    leaves.push((path, name));
}

/// Returns the paths within this crate that the file of `module` mentions.
fn imports(sources: &Sources, module: &ModulePath) -> Vec<Import> {
    let tokens = tokenize(&sources[module]);
    let mut rest = tokens.as_slice();
    let mut found = Vec::new();
    // The enclosing module, and the brace depth at which each inline `mod` began.
    let mut scope = module.clone();
    let mut inline_depths = Vec::new();
    let mut depth = 0;
    while let [token, after @ ..] = rest {
        let before = &tokens[..tokens.len() - rest.len()];
        let is_child = sources.contains_key(&[scope.as_slice(), &[token.to_string()]].concat());
        let is_local = is_child || matches!(*token, "crate" | "super" | "self");
        if is_local && after.first() == Some(&"::") && before.last() != Some(&"::") {
            let is_reexport = matches!(before, [.., "pub" | ")", "use"]);
            let mut leaves = Vec::new();
            parse_tree(&mut rest, scope.clone(), &mut leaves);
            // `pub(in path)` is a visibility, not an import.
            if !before.ends_with(&["(", "in"]) {
                found.extend(leaves.into_iter().map(|(path, name)| Import { path, name, is_reexport }));
            }
            continue;
        }
        if *token == "{" {
            if let [.., "mod", name] = before {
                scope.push(name.to_string());
                inline_depths.push(depth);
            }
            depth += 1;
        } else if *token == "}" {
            depth -= 1;
            if inline_depths.pop_if(|start| *start == depth).is_some() {
                scope.pop();
            }
        }
        rest = after;
    }
    found
}

/// Returns the imports of every file, with the re-exports of `lib.rs` replaced by their targets.
fn resolved_imports(sources: &Sources) -> Vec<(&ModulePath, Import)> {
    let root = imports(sources, &Vec::new());
    let mut all = Vec::new();
    for module in sources.keys().filter(|module| !module.is_empty()) {
        for mut import in imports(sources, module) {
            if let Some(alias) = root.iter().find(|alias| Some(&alias.name) == import.path.first()) {
                import.path.splice(..1, alias.path.clone());
            }
            all.push((module, import));
        }
    }
    all
}

fn layer(top_level: &str) -> Option<usize> {
    LAYERS.iter().position(|layer| layer.contains(&top_level))
}

/// Describes each module without a layer, and each import that points up or to another module of the same layer.
fn violations(sources: &Sources) -> Vec<String> {
    let top_level: BTreeSet<&String> = sources.keys().filter_map(|module| module.first()).collect();
    let unplaced = top_level.into_iter().filter(|name| layer(name).is_none());
    let mut found: Vec<String> = unplaced.map(|name| format!("{name} has no layer")).collect();
    for (module, import) in resolved_imports(sources) {
        let target = import.path.first().map_or("", String::as_str);
        // A target without a layer, such as a glob of the crate root, is `None` and so never lower.
        if target != module[0] && layer(target) <= layer(&module[0]) {
            found.push(format!("{} imports {}", module.join("::"), import.path.join("::")));
        }
    }
    found
}

/// Returns the strongly connected components of the import graph that have more than one file.
fn cycles(sources: &Sources) -> BTreeSet<Vec<String>> {
    let mut edges: BTreeMap<&ModulePath, BTreeSet<&ModulePath>> = BTreeMap::new();
    for (module, import) in resolved_imports(sources).into_iter().filter(|(_, import)| !import.is_reexport) {
        let files = sources.keys().filter(|file| import.path.starts_with(file));
        edges.entry(module).or_default().extend(files.max_by_key(|file| file.len()));
    }
    let mut reachable = BTreeMap::new();
    for start in sources.keys() {
        let mut seen = BTreeSet::new();
        let mut stack = vec![start];
        while let Some(file) = stack.pop() {
            if seen.insert(file) {
                stack.extend(edges.get(file).into_iter().flatten());
            }
        }
        reachable.insert(start, seen);
    }
    let component = |file: &ModulePath| -> Vec<String> {
        let mutual = reachable[file].iter().filter(|other| reachable[*other].contains(file));
        mutual.map(|other| other.join("::")).collect()
    };
    sources.keys().map(component).filter(|files| files.len() > 1).collect()
}

fn read_sources(directory: &Path, module: &[String], sources: &mut Sources) {
    for entry in fs::read_dir(directory).expect("the source directory is readable") {
        let path = entry.expect("the source directory is readable").path();
        let stem = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let mut child = module.to_vec();
        if stem != "mod" && stem != "lib" {
            child.push(stem.clone());
        }
        if path.is_dir() {
            read_sources(&path, &child, sources);
        } else if path.extension().is_some_and(|extension| extension == "rs") && stem != "tests" {
            sources.insert(child, fs::read_to_string(&path).expect("sources are UTF-8"));
        }
    }
}

fn crate_sources() -> Sources {
    let mut sources = Sources::new();
    read_sources(&Path::new(option_env!("CARGO_MANIFEST_DIR").unwrap_or(".")).join("src"), &[], &mut sources);
    sources
}

#[test]
fn imports_point_down() {
    let violations = violations(&crate_sources());
    assert!(violations.is_empty(), "see LAYERS in tests/layers.rs: {violations:#?}");
}

#[test]
fn import_cycles_are_small() {
    let cycles = cycles(&crate_sources());
    assert!(cycles.iter().all(|files| files.len() <= MAX_CYCLE), "more than {MAX_CYCLE} files: {cycles:#?}");
}

#[test]
fn violations_are_found_in_every_form_of_import() {
    let check = |module: &str, text: &str| {
        let root = "pub use db::membership; pub use worker::Worker; pub use protocol::format as words;";
        let files = [("", root), ("db", ""), ("worker", ""), ("protocol", ""), (module, text)];
        let path = |module: &str| module.split_terminator("::").map(String::from).collect();
        violations(&files.into_iter().map(|(module, text)| (path(module), text.into())).collect())
    };
    for (text, target) in [
        ("use crate::api::router;", "api::router"),
        ("use crate::{protocol::{self, view::Page}, db::{Db as Node},};", "db::Db"),
        ("use super::super::worker::Options;", "worker::Options"),
        ("mod inner { use super::super::super::db::Db; }", "db::Db"),
        ("use crate::membership::Change;", "db::membership::Change"),
        ("use crate::Worker;", "worker::Worker"),
        ("use crate::*;", "*"),
        ("pub use crate::client::Client;", "client::Client"),
        ("fn f() { g('\"', \"//\"); crate::db::random() }", "db::random"),
        ("#[cfg(test)] mod tests { fn f() {} } use crate::db::Db;", "db::Db"),
    ] {
        assert_eq!(check("link::table", text), [format!("link::table imports {target}")], "{text}");
    }
    for text in [
        "use crate::{words::size, transport::peer::Peer}; use super::Link;",
        "// crate::api::router\nconst A: &str = r#\"\" crate::db::Db\"#;",
        "#[cfg(test)] mod tests { use crate::{api, db}; use crate::Worker; }",
    ] {
        assert!(check("link::table", text).is_empty(), "{text}");
    }
    assert_eq!(check("util", ""), ["util has no layer"]);
}
