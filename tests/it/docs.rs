//! Checks the documentation against the repository: links and headings.

use std::{fs, path::Path};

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
    assert!(fs::read("dml-net/services/data/houses.csv").unwrap() == fs::read("data/houses.csv").unwrap());
}
