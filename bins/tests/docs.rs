//! Runs the shell blocks of the README and the manual, and checks the output that they show.
//!
//! A page's blocks run in order, with this build's programs, in a new directory. Servers (`… &`, `dml up`) keep
//! running until the page ends. Documented ports are remapped to free ones. A block that cannot run here is
//! marked `sh no-run`. A block marked `text output` is an excerpt of what the `sh` block before it prints.

mod rust;

use std::{
    collections::BTreeMap,
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use crate::support::{clean, reserve, reserve_address};

/// Maximum number of `sh no-run` blocks.
const MAX_UNTESTED: usize = 12;

/// Separates the output of the blocks.
const BLOCK_START: &str = "== block ==";

/// Shell setup for every page. Pages may use `$URL` for a worker's address and `$OTHER` for a second
/// cluster's.
const PRELUDE: &str = r#"
set -euo pipefail
trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT
reached() {
    for _ in $(seq 600); do (exec 3<>"/dev/tcp/127.0.0.1/$1") 2>/dev/null && return || sleep 0.1; done
    echo "nothing listens on port $1" >&2
    exit 1
}
# A member binds its port before it is ready. The brackets keep the pattern from matching its own trace.
LOG=$PWD/log members=0
greeted() {
    ((++members))
    for _ in $(seq 1200); do (($(grep -c 'of the cluste[r]; press' "$LOG") >= members)) && return || sleep 0.1; done
    echo "member $members has not started" >&2
    exit 1
}
# The programs are already built, so `cargo run` just runs dml.
cargo() { while [ "$1" != -- ]; do shift; done; shift; dml "$@"; }
curl() { command curl --fail --silent --show-error "$@"; }
# In the background, exec replaces the subshell, so that the exit trap kills dml itself.
dml() { [ "$BASHPID" = $$ ] || exec env DML_LISTEN=127.0.0.1:@7300 "$PROGRAMS/dml" "$@"; DML_LISTEN=127.0.0.1:@7300 "$PROGRAMS/dml" "$@"; }
db() { DML_LISTEN=127.0.0.1:@7301 exec "$PROGRAMS/db" "$@"; }
worker() { DML_LISTEN=127.0.0.1:@7300 DML_JOIN=127.0.0.1:@7301 exec "$PROGRAMS/worker" "$@"; }
"#;

fn root() -> PathBuf {
    env!("CARGO_MANIFEST_DIR").into()
}

/// A fenced block of a page.
struct Block {
    info: String,
    lines: Vec<String>,
}

fn blocks(page: &str) -> Vec<Block> {
    let text = fs::read_to_string(root().join(page)).unwrap();
    let mut found = Vec::new();
    let mut open = None;
    for line in text.lines() {
        match (&mut open, line.strip_prefix("```")) {
            (None, Some(info)) => open = Some(Block { info: info.into(), lines: Vec::new() }),
            (Some(_), Some(_)) => found.extend(open.take()),
            (Some(block), None) => block.lines.push(line.to_string()),
            (None, None) => {}
        }
    }
    found
}

/// Strips a trailing comment. The surrounding spaces distinguish it from a `#` in a URL.
fn command(line: &str) -> &str {
    line.split("  #").next().unwrap().split(" # ").next().unwrap().trim_end()
}

/// Converts a documented line to a script line. Servers run in the background, and the script waits for them.
fn script_line(line: &str) -> String {
    let command = command(line);
    let serves = command.starts_with("dml up");
    let Some(server) = command.strip_suffix('&').or(serves.then_some(command)) else {
        return line.into();
    };
    if server.contains(" --share") || server.starts_with("dml join") {
        return format!("{server} & greeted");
    }
    let port = server.split_once("--listen 127.0.0.1:").map(|(_, rest)| rest.split(' ').next().unwrap());
    let port = port.unwrap_or(if command.starts_with("db") { "7301" } else { "7300" });
    format!("{server} & reached @{port}")
}

/// Runs a page's shell blocks.
fn run(page: &str) {
    let directory = tempfile::tempdir().unwrap();
    // Guides must work with an installed program, which has no `data/` beside it.
    if !["docs/getting-started", "docs/guides", "docs/operations"].iter().any(|part| page.starts_with(part)) {
        let data = directory.path().join("data");
        fs::create_dir(&data).unwrap();
        for table in ["penguins.csv", "houses.csv"] {
            fs::copy(root().join("data").join(table), data.join(table)).unwrap();
        }
    }
    let mut lines = Vec::new();
    let mut excerpts = Vec::new();
    for block in blocks(page) {
        if block.info == "sh" {
            // The trace must start on a line of its own, even after output that ends without a newline.
            lines.push(format!("echo; echo '{BLOCK_START}'"));
            lines.extend(block.lines);
            excerpts.push(Vec::new());
        } else if block.info == "text output" {
            excerpts.last_mut().expect("output follows a command").extend(block.lines);
        }
    }
    assert!(!lines.is_empty(), "{page} has no commands to run");
    let mut script = PRELUDE.to_string();
    for (name, port) in [("URL", 7398), ("OTHER", 7399)] {
        if lines.iter().any(|line| line.contains(&format!("${name}"))) {
            script += &format!("dml --data {name} up --listen 127.0.0.1:@{port} & reached @{port}\n");
            script += &format!("{name}=http://127.0.0.1:@{port}\n");
        }
    }
    script += &lines.iter().map(|line| script_line(line) + "\n").collect::<String>();
    let script = remap_ports(&script.replace("127.0.0.1:73", "127.0.0.1:@73"));
    let log = directory.path().join("log");
    let out = fs::File::create(&log).unwrap();
    let mut bash = Command::new("timeout");
    bash.args(["900", "bash", "-x", "-c", &script]).current_dir(&directory).stdin(Stdio::null());
    clean(&mut bash);
    bash.env("PROGRAMS", Path::new(env!("CARGO_BIN_EXE_dml")).parent().unwrap());
    let status = bash.stdout(out.try_clone().unwrap()).stderr(out).status().unwrap();
    let output = fs::read_to_string(&log).unwrap_or_default();
    let last: Vec<&str> = output.lines().rev().take(40).collect();
    let last: Vec<&str> = last.into_iter().rev().collect();
    assert!(status.success(), "the commands in {page} failed: {status}\n{}", last.join("\n"));
    let is_trace = |line: &str| line.starts_with('+') && line.trim_start_matches('+').starts_with(' ');
    let printed = output.lines().filter(|line| !is_trace(line)).collect::<Vec<_>>().join("\n");
    for (printed, excerpt) in printed.split(BLOCK_START).skip(1).zip(excerpts) {
        if let Some(missing) = first_missing(&excerpt.join("\n"), printed) {
            panic!("{page} shows `{missing}`, but the commands printed:\n{printed}");
        }
    }
}

/// Returns the first piece of an excerpt that was not printed in its order. Spacing is ignored, lines may be
/// left out, and `…` stands for any text.
fn first_missing(excerpt: &str, printed: &str) -> Option<String> {
    let respaced = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let printed = respaced(printed);
    let mut rest = printed.as_str();
    for piece in excerpt.split(['…', '\n']).map(respaced) {
        match rest.split_once(&piece) {
            Some((_, after)) => rest = after,
            None => return Some(piece),
        }
    }
    None
}

/// Replaces each port marked with `@` by a free port.
fn remap_ports(script: &str) -> String {
    let mut reserved = BTreeMap::new();
    let mut parts = script.split('@');
    let mut text = parts.next().unwrap().to_string();
    for part in parts {
        let port: String = part.chars().take_while(char::is_ascii_digit).collect();
        if port.len() != 4 || !port.starts_with("73") {
            text = text + "@" + part;
            continue;
        }
        let address = reserved.entry(port).or_insert_with(reserve_two_ports);
        text += &(address.port().to_string() + &part[4..]);
    }
    text
}

/// Reserves an address and the next port, on which a member of a shared cluster listens too.
fn reserve_two_ports() -> SocketAddr {
    loop {
        let address = reserve_address();
        let next = SocketAddr::new(address.ip(), address.port().wrapping_add(1));
        if reserve(next).is_ok() {
            return address;
        }
    }
}

/// Returns the paths of all pages that may contain commands.
fn pages() -> Vec<String> {
    let contents = fs::read_to_string(root().join("docs/SUMMARY.md")).unwrap();
    let links = contents.lines().filter_map(|line| line.strip_suffix(')')?.split("](").nth(1));
    let mut pages: Vec<String> =
        links.filter(|link| !link.starts_with("../")).map(|link| format!("docs/{link}")).collect();
    assert!(pages.len() > 30, "{pages:?}");
    pages.extend(["README.md".into(), "clients/python/README.md".into()]);
    pages.sort();
    pages
}

#[test]
fn the_readme() {
    run("README.md");
}

#[test]
#[ignore = "needs curl and gzip"]
fn the_quick_starts() {
    for page in [
        "docs/getting-started/quick-start.md",
        "docs/getting-started/quick-start.es.md",
        "docs/getting-started/quick-start.pt.md",
    ] {
        run(page);
    }
}

#[test]
#[ignore = "needs curl and gzip"]
fn the_manual() {
    for page in pages() {
        let has_own_test = page == "README.md" || page.contains("quick-start");
        if !has_own_test && blocks(&page).iter().any(|block| block.info == "sh") {
            run(&page);
        }
    }
}

#[test]
fn few_blocks_are_left_untested() {
    let mut untested = Vec::new();
    for page in pages() {
        for Block { info, lines } in blocks(&page).into_iter().filter(|block| block.info.starts_with("sh ")) {
            assert_eq!(info, "sh no-run", "{page}");
            untested.push(format!("{page}: {}", lines[0]));
        }
    }
    assert!(untested.len() <= MAX_UNTESTED, "too many blocks are not tested:\n{}", untested.join("\n"));
}

#[test]
fn an_excerpt_must_be_printed_in_its_order() {
    let printed = "rank  model\n1     ridge   0.5 in 3 s\n2  forest";
    assert_eq!(first_missing("rank model\n1 ridge 0.5 in … s", printed), None);
    assert_eq!(first_missing("1 ridge 0.6", printed).unwrap(), "1 ridge 0.6");
    assert_eq!(first_missing("forest\nridge", printed).unwrap(), "ridge");
}

#[test]
fn lines_become_a_script() {
    assert_eq!(script_line("dml up       # until ctrl-c"), "dml up & reached @7300");
    assert_eq!(script_line("db --data db1 &     # a node"), "db --data db1  & reached @7301");
    assert_eq!(
        script_line("worker --listen 127.0.0.1:7311 --join x &"),
        "worker --listen 127.0.0.1:7311 --join x  & reached @7311"
    );
    assert_eq!(script_line("dml model kinds  # all"), "dml model kinds  # all");
    let script = remap_ports("a@7300 b@7301 c@7300 d@e");
    let ports: Vec<&str> = script.split(['a', 'b', 'c', ' ']).filter(|text| !text.is_empty()).collect();
    assert!(ports[0] == ports[2] && ports[0] != ports[1] && ports[3] == "d@e", "{script}");
}
