//! Checks the documentation against the repository: links, headings and error codes.

use std::{collections::BTreeSet, fs, path::Path};

/// Returns the paths of the documentation pages.
fn pages() -> Vec<String> {
    let named = [
        "README.md",
        "ARCHITECTURE.md",
        "CHANGELOG.md",
        "CONTRIBUTING.md",
        "clients/python/README.md",
        "data/README.md",
        "docs/SUMMARY.md",
    ];
    named.map(String::from).into_iter().chain(chapters()).collect()
}

/// Returns the paths of the pages in the manual's parts.
fn chapters() -> impl Iterator<Item = String> {
    let list = |directory: &Path| fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let files = list(Path::new("docs")).filter(|part| part.is_dir()).flat_map(move |part| list(&part));
    files.map(|path| path.display().to_string()).filter(|path| path.ends_with(".md"))
}

#[test]
fn the_contents_list_every_page() {
    let contents = fs::read_to_string("docs/SUMMARY.md").unwrap();
    for page in chapters() {
        let is_listed = links(&contents).any(|link| Path::new("docs").join(link) == Path::new(&page));
        assert!(is_listed, "add {page} to docs/SUMMARY.md");
    }
}

/// Returns the link targets in a Markdown text.
fn links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](").skip(1).filter_map(|rest| rest.split(')').next())
}

/// Returns a heading's anchor: lowercase, with hyphens for spaces and without other punctuation.
fn anchor(heading: &str) -> String {
    let heading = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = heading.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}

#[test]
fn relative_links_resolve() {
    let mut seen = 0;
    for page in pages() {
        let text = fs::read_to_string(&page).unwrap();
        for link in links(&text).filter(|link| !link.contains("://") && !link.starts_with("mailto:")) {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = match file {
                "" => Path::new(&page).to_path_buf(),
                file => Path::new(&page).parent().unwrap().join(file),
            };
            assert!(target.exists(), "{page}: broken link {link}");
            if !heading.is_empty() {
                let text = fs::read_to_string(&target).unwrap();
                let mut headings = text.lines().filter(|line| line.starts_with('#')).map(anchor);
                assert!(
                    headings.any(|anchor| anchor == heading),
                    "{page}: {file} has no heading for #{heading}"
                );
            }
            seen += 1;
        }
    }
    assert!(seen > 20, "{seen} links");
}

#[test]
fn the_table_packaged_with_dml_net_is_the_documented_one() {
    assert!(fs::read("dml-net/data/houses.csv").unwrap() == fs::read("data/houses.csv").unwrap());
}

/// Collects the Rust sources under a directory, without their tests.
fn sources(folder: &Path, all: &mut Vec<String>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            sources(&path, all);
        } else if path.extension().is_some_and(|ending| ending == "rs") && !path.ends_with("tests.rs") {
            let text = fs::read_to_string(&path).unwrap();
            all.push(text.split("#[cfg(test)]").next().unwrap().into());
        }
    }
}

/// Extracts the error codes from a source file: the first string passed to a `Problem` constructor, and the
/// match arms of `code` methods.
fn codes(text: &str) -> BTreeSet<String> {
    let word = |rest: &str| {
        let word: String = rest.split('"').nth(1)?.into();
        let plain = |c: char| c.is_ascii_lowercase() || "-8".contains(c);
        (!word.is_empty() && word.chars().all(plain)).then_some(word)
    };
    let mut found = BTreeSet::new();
    for constructor in ["Problem::new(", "Self::new(Status", "bad_request(", "unprocessable(", "conflict("] {
        let made = text.split(constructor).skip(1);
        found.extend(made.filter_map(|rest| word(rest.split([';', '{', ')']).next()?)));
    }
    let arms = text.split("fn code(&self)").skip(1).filter_map(|rest| rest.split("\n    }").next());
    found.extend(arms.flat_map(|arms| arms.split("=>").skip(1)).filter_map(word));
    found
}

/// Every error code that a client can receive is documented, and every documented code exists.
#[test]
fn documented_error_codes_match_the_source() {
    let mut all = Vec::new();
    sources(Path::new("dml-net/src"), &mut all);
    sources(Path::new("dml-compute/src"), &mut all);
    let mut found: BTreeSet<String> = all.iter().flat_map(|text| codes(text)).collect();
    // These codes are never sent. File system errors become `disk-full` or `internal`, `kind-taken` arises
    // only in the library, and the client creates `no-words` for a response without an error message.
    for own in ["io", "kind-taken", "no-words"] {
        assert!(found.remove(own), "{own}");
    }
    let page = fs::read_to_string("docs/reference/errors.md").unwrap();
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `")?.split_once("` | "));
    let documented: BTreeSet<String> = rows
        .filter(|(_, rest)| rest.starts_with(|c: char| c.is_ascii_digit()))
        .map(|(code, _)| code.into())
        .collect();
    assert!(documented.len() > 80, "{documented:?}");
    let missing: Vec<_> = found.difference(&documented).collect();
    let named = |code: &String| all.iter().any(|text| text.contains(&format!("\"{code}\"")));
    let stale: Vec<_> = documented.iter().filter(|code| !named(code)).collect();
    assert!(
        missing.is_empty() && stale.is_empty(),
        "not in docs/reference/errors.md: {missing:?}; only there: {stale:?}"
    );
}
