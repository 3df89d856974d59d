//! Checks that the top-level modules of each crate import each other in one direction only, by reading the sources.
//!
//! Tests are exempt. This file needs only `std`, so `rustc --test` can build it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// The cycles that remain, each after the directory of its crate. They may only shrink.
const KNOWN_CYCLES: &[&str] = &[
    "bins/program: onnx resources",
    "dml-core/src: job lease ledger recipe record retention revocation stored study training workflow",
    "dml-net/console/src: layout login navigation",
    "dml-net/console/src: leaderboard models trainings",
    "dml-net/protocol/src: json problem",
    "dml-net/services/src: access audit cache cluster content context datasets deployments download \
     inference ledger lookup models pagination quotas registry trainings",
    "dml-net/sql/src: feature_set marker",
    "dml-net/sql/src: functions time",
    "dml-net/transport/src: external proxy",
    "dml-net/transport/src: handshake identity peer",
    "dml-net/worker/src: claim compute report slots",
    "dml-net/workflows/src: command context options registry sql step",
    "dml-net/workflows/src: kinds models",
    "src/cli: args console error remedies",
    "src/cli: dataset sql",
    "src/cli: model s3",
];

/// The segments of a path, starting at the crate root.
type ModulePath = Vec<String>;

/// Source text by module. The empty path is the crate root.
type Sources = BTreeMap<ModulePath, String>;

/// A path that a file mentions, in a `use` declaration or inline.
struct Import {
    path: ModulePath,
    /// The name it is bound to.
    name: String,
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
        let starts_path = after.first() == Some(&"::") && before.last() != Some(&"::");
        let is_child = || sources.contains_key(&[scope.as_slice(), &[token.to_string()]].concat());
        if starts_path && (matches!(*token, "crate" | "super" | "self") || is_child()) {
            let mut leaves = Vec::new();
            parse_tree(&mut rest, scope.clone(), &mut leaves);
            // `pub(in path)` is a visibility, not an import.
            if !before.ends_with(&["(", "in"]) {
                found.extend(leaves.into_iter().map(|(path, name)| Import { path, name }));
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

/// Returns the imports of every file, with the re-exports of the crate root replaced by their targets.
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

/// Returns each set of top-level modules that import each other (a strongly connected component), separated by spaces.
fn cycles(sources: &Sources) -> BTreeSet<String> {
    let mut edges: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (module, import) in resolved_imports(sources) {
        let target = import.path.into_iter().next();
        edges.entry(module[0].clone()).or_default().extend(target);
    }
    let mut reachable = BTreeMap::new();
    for start in edges.keys() {
        let mut seen = BTreeSet::new();
        let mut stack = vec![start];
        while let Some(module) = stack.pop() {
            if seen.insert(module) {
                stack.extend(edges.get(module).into_iter().flatten());
            }
        }
        reachable.insert(start, seen);
    }
    let component = |module: &String| -> Vec<&str> {
        let is_mutual = |other: &&&String| reachable.get(**other).is_some_and(|seen| seen.contains(module));
        reachable[module].iter().filter(is_mutual).map(|other| other.as_str()).collect()
    };
    edges.keys().map(component).filter(|modules| modules.len() > 1).map(|modules| modules.join(" ")).collect()
}

fn read_sources(directory: &Path, module: &[String], sources: &mut Sources) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let stem = path.file_stem().unwrap().to_string_lossy().into_owned();
        let mut child = module.to_vec();
        if !matches!(stem.as_str(), "mod" | "lib" | "main") {
            child.push(stem.clone());
        }
        if stem.ends_with("tests") || matches!(stem.as_str(), "fixtures" | "testing") {
            continue;
        }
        if path.is_dir() {
            read_sources(&path, &child, sources);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            // The modules of the command line are checked like those of a crate.
            sources.insert(child, fs::read_to_string(&path).unwrap().replace("crate::cli::", "crate::"));
        }
    }
}

/// Returns the source directory of each library in the workspace, and that of the program `dml`.
fn source_directories() -> Vec<PathBuf> {
    let manifest = fs::read_to_string("Cargo.toml").unwrap();
    let members = manifest.split_once("members = [").unwrap().1.split_once(']').unwrap().0;
    let packages = members.split('"').skip(1).step_by(2).map(PathBuf::from);
    let candidates = packages.flat_map(|package| [package.join("src"), package]);
    let libraries = candidates.filter(|directory| directory.join("lib.rs").exists());
    libraries.chain(["src", "src/cli"].map(PathBuf::from)).collect()
}

#[test]
fn no_crate_has_a_new_import_cycle() {
    let mut found = BTreeSet::new();
    for directory in source_directories() {
        let mut sources = Sources::new();
        read_sources(&directory, &[], &mut sources);
        found.extend(cycles(&sources).iter().map(|cycle| format!("{}: {cycle}", directory.display())));
    }
    let known: BTreeSet<String> = KNOWN_CYCLES.iter().map(ToString::to_string).collect();
    let new: Vec<_> = found.difference(&known).collect();
    let gone: Vec<_> = known.difference(&found).collect();
    assert!(new.is_empty() && gone.is_empty(), "break {new:#?}, and remove {gone:#?} from KNOWN_CYCLES");
}

#[test]
fn a_cycle_is_found_in_every_form_of_import() {
    let check = |text: &str| {
        let files =
            [("", "pub use db::Db;"), ("db", "use crate::link::Link;"), ("link", ""), ("link::table", text)];
        let path = |module: &str| module.split_terminator("::").map(String::from).collect();
        cycles(&files.into_iter().map(|(module, text)| (path(module), text.into())).collect())
    };
    for text in [
        "use crate::{link::{self, Link}, db::{Db as Node},};",
        "use super::super::db::Options;",
        "mod inner { use super::super::super::db::Db; }",
        "use crate::Db;",
        "pub use crate::db::Db;",
        "fn f() { g('\"', \"//\"); crate::db::random() }",
        "#[cfg(test)] mod tests { fn f() {} } use crate::db::Db;",
    ] {
        assert_eq!(check(text), ["db link".to_string()].into(), "{text}");
    }
    for text in [
        "use super::Link;",
        "// crate::db::Db\nconst A: &str = r#\"\" crate::db::Db\"#;",
        "#[cfg(test)] mod tests { use crate::{db, Db}; }",
    ] {
        assert!(check(text).is_empty(), "{text}");
    }
}
