//! New public types and struct variants of the library crates must be `#[non_exhaustive]`.
//!
//! The check reads the source text, so it compiles nothing. The lint `unreachable_pub` ensures that `pub` means exported.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

/// The exhaustive types of the releases. They are identified by name and members, so they can move but not grow.
const RELEASED: &str = include_str!("../compat/exhaustive.txt");

const LIBRARY_CRATES: [&str; 7] =
    ["", "dml-core", "dml-store", "dml-compute", "dml-compute/learners", "dml-compute/table", "dml-net"];

/// The crates below `dml-net/` of which nothing is re-exported.
const INTERNAL_CRATES: [&str; 2] = ["macros", "services"];

enum Token<'a> {
    /// An identifier, a number or a punctuation mark.
    Word(&'a str),
    /// An opening bracket and the tokens that it encloses.
    Group(char, Vec<Token<'a>>),
}

use Token::{Group, Word};

/// Returns the length of the comment, string or character literal at the start of `text`, if there is one.
fn ignored_length(text: &str) -> Option<usize> {
    let through = |start: usize, end: &str| Some(start + text[start..].find(end)? + end.len());
    if text.starts_with("//") {
        return through(2, "\n").or(Some(text.len()));
    }
    if text.starts_with("/*") {
        return through(2, "*/");
    }
    if let Some(raw) = ["r", "br", "cr"].iter().find_map(|prefix| text.strip_prefix(prefix)) {
        let quoted = raw.trim_start_matches('#');
        let hashes = &raw[..raw.len() - quoted.len()];
        return through(text.len() - quoted.strip_prefix('"')?.len(), &format!("\"{hashes}"));
    }
    let mut characters = text.char_indices();
    let (_, quote) = characters.next()?;
    let is_character = quote == '\'' && (text.starts_with("'\\") || text.chars().nth(2) == Some('\''));
    if quote != '"' && !is_character {
        return None;
    }
    loop {
        let (index, character) = characters.next()?;
        if character == quote {
            return Some(index + 1);
        }
        if character == '\\' {
            characters.next();
        }
    }
}

/// Consumes `text` through the next unmatched closing bracket.
fn tokenize<'a>(text: &mut &'a str) -> Vec<Token<'a>> {
    let mut tokens = Vec::new();
    loop {
        *text = text.trim_start();
        let Some(first) = text.chars().next() else { return tokens };
        if let Some(length) = ignored_length(text) {
            *text = &text[length..];
            continue;
        }
        let identifier = text.find(|c: char| !c.is_alphanumeric() && c != '_' && c != '$');
        let punctuation = if text.starts_with("->") || text.starts_with("<<") { 2 } else { first.len_utf8() };
        let (word, rest) = text.split_at(identifier.unwrap_or(text.len()).max(punctuation));
        *text = rest;
        match first {
            '(' | '[' | '{' => tokens.push(Group(first, tokenize(text))),
            ')' | ']' | '}' => return tokens,
            _ => tokens.push(Word(word)),
        }
    }
}

/// An item, a variant or a field.
#[derive(Default)]
struct Declaration<'a> {
    /// Set if it is `#[doc(hidden)]` or `#[cfg(test)]`.
    is_hidden: bool,
    is_non_exhaustive: bool,
    is_public: bool,
    /// The tokens after the attributes and the visibility.
    rest: &'a [Token<'a>],
}

impl<'a> Declaration<'a> {
    fn parse(tokens: &'a [Token<'a>]) -> Self {
        match tokens {
            [Word("#"), Word("!"), Group('[', _), rest @ ..] => Self::parse(rest),
            [Word("#"), Group('[', attribute), rest @ ..] => {
                let mut declaration = Self::parse(rest);
                declaration.is_non_exhaustive |= matches!(attribute[..], [Word("non_exhaustive")]);
                if let [Word("doc" | "cfg"), Group('(', arguments)] = &attribute[..] {
                    declaration.is_hidden |= matches!(arguments[..], [Word("hidden" | "test")]);
                }
                declaration
            }
            [Word("pub"), Group('(', scope), rest @ ..]
                if matches!(scope[..], [Word("crate" | "super" | "self")] | [Word("in"), ..]) =>
            {
                Self { rest, ..Self::default() }
            }
            [Word("pub"), rest @ ..] => Self { is_public: true, rest, ..Self::default() },
            rest => Self { rest, ..Self::default() },
        }
    }
}

/// Returns the fields or variants in the body of a type.
fn members<'a>(body: &'a [Token<'a>]) -> Vec<Declaration<'a>> {
    let mut depth = 0;
    let is_separator = |token: &Token| {
        depth += i32::from(matches!(token, Word("<"))) - i32::from(matches!(token, Word(">")));
        depth <= 0 && matches!(token, Word(","))
    };
    body.split(is_separator).filter(|member| !member.is_empty()).map(Declaration::parse).collect()
}

/// Formats a type or a variant as a line of [`RELEASED`].
fn signature(name: &str, members: &[Declaration]) -> String {
    let names = members.iter().map(|member| if let [Word(name), ..] = member.rest { *name } else { "_" });
    format!("{name} {{ {} }}", Vec::from_iter(BTreeSet::from_iter(names)).join(", "))
}

/// Returns the signature of a struct if all its fields are public. `definition` follows its name.
fn constructible_struct(name: &str, definition: &[Token]) -> Option<String> {
    let is_open = |fields: &[Declaration]| fields.iter().all(|field| field.is_public && !field.is_hidden);
    if let [.., Group('{', body)] = definition {
        let fields = members(body);
        return is_open(&fields).then(|| signature(name, &fields));
    }
    let unbounded = definition.split(|token| matches!(token, Word("where" | ";"))).next()?;
    let [.., Group('(', body)] = unbounded else { return Some(name.into()) };
    let fields = members(body);
    is_open(&fields).then(|| format!("{name}({})", vec!["_"; fields.len()].join(", ")))
}

#[derive(Default)]
struct Findings {
    /// The signatures of exhaustive types and variants, each with the path of its module.
    exhaustive: Vec<(PathBuf, String)>,
    hidden_modules: Vec<PathBuf>,
}

impl Findings {
    fn scan_directory(&mut self, directory: &Path) {
        for path in entries(directory) {
            if path.is_dir() {
                self.scan_directory(&path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let is_root = path.ends_with("lib.rs") || path.ends_with("mod.rs");
                let module = if is_root { directory.into() } else { path.with_extension("") };
                let source = fs::read_to_string(&path).expect("the source is readable");
                let mut rest = source.as_str();
                self.scan(&module, &tokenize(&mut rest));
                assert!(rest.is_empty(), "{} has unbalanced brackets", path.display());
            }
        }
    }

    fn scan(&mut self, module: &Path, tokens: &[Token]) {
        let items = tokens.split_inclusive(|token| matches!(token, Word(";") | Group('{', _)));
        for item in items.map(Declaration::parse) {
            match item.rest {
                [Word("mod"), Word(name), ..] if item.is_hidden => {
                    self.hidden_modules.push(module.join(name))
                }
                _ if item.is_hidden => {}
                [Word("mod"), Word(name), Group('{', body)] => self.scan(&module.join(name), body),
                [Word("struct"), Word(name), definition @ ..]
                    if item.is_public && !item.is_non_exhaustive =>
                {
                    let found = constructible_struct(name, definition);
                    self.exhaustive.extend(found.map(|signature| (module.into(), signature)));
                }
                [Word("enum"), Word(name), .., Group('{', body)] if item.is_public => {
                    let variants = members(body);
                    if !item.is_non_exhaustive {
                        self.exhaustive.push((module.into(), signature(name, &variants)));
                    }
                    self.scan_variants(module, name, &variants);
                }
                // Macros can declare types too.
                [.., Group(_, body)] | [.., Group(_, body), Word(";")] => self.scan(module, body),
                _ => {}
            }
        }
    }

    fn scan_variants(&mut self, module: &Path, parent: &str, variants: &[Declaration]) {
        for variant in variants.iter().filter(|variant| !variant.is_hidden && !variant.is_non_exhaustive) {
            if let [Word(name), Group('{', fields), ..] = variant.rest {
                self.exhaustive
                    .push((module.into(), signature(&format!("{parent}::{name}"), &members(fields))));
            }
        }
    }
}

fn entries(directory: &Path) -> BTreeSet<PathBuf> {
    let entries = fs::read_dir(directory).expect("the directory exists");
    entries.map(|entry| entry.expect("the directory is readable").path()).collect()
}

/// Returns the module and the signature of each exhaustive type or variant of a workspace that is not in `released`.
fn violations(workspace: &Path, released: &str) -> Vec<(PathBuf, String)> {
    let mut crates = entries(&workspace.join("dml-net"));
    crates
        .retain(|path| path.join("src").is_dir() && !INTERNAL_CRATES.iter().any(|name| path.ends_with(name)));
    crates.extend(LIBRARY_CRATES.map(|name| workspace.join(name)));
    let mut findings = Findings::default();
    for path in crates {
        findings.scan_directory(&path.join("src"));
    }
    let Findings { mut exhaustive, hidden_modules } = findings;
    let released = BTreeSet::from_iter(released.lines());
    exhaustive.retain(|(module, signature)| {
        !released.contains(signature.as_str())
            && !hidden_modules.iter().any(|hidden| module.starts_with(hidden))
    });
    exhaustive
}

#[test]
fn new_public_types_are_non_exhaustive() {
    let found = violations(Path::new(env!("CARGO_MANIFEST_DIR")), RELEASED);
    let lines =
        Vec::from_iter(found.iter().map(|(module, signature)| format!("{}: {signature}", module.display())));
    assert!(
        lines.is_empty(),
        "mark these #[non_exhaustive] or, if they have been released, restore their members:\n{}",
        lines.join("\n")
    );
}

/// Returns the rejected signatures of a workspace with these files.
fn rejected(files: &[(&str, &str)], released: &str) -> Vec<String> {
    let name = format!("dml-exhaustive-{}-{:?}", std::process::id(), std::thread::current().id());
    let workspace = std::env::temp_dir().join(name);
    for name in LIBRARY_CRATES {
        fs::create_dir_all(workspace.join(name).join("src")).expect("the directory is writable");
    }
    for (path, source) in files {
        let path = workspace.join(path);
        fs::create_dir_all(path.with_file_name("")).expect("the directory is writable");
        fs::write(path, source).expect("the file is writable");
    }
    let found = violations(&workspace, released);
    fs::remove_dir_all(workspace).expect("the directory is writable");
    found.into_iter().map(|(_, signature)| signature).collect()
}

#[test]
fn each_kind_of_exhaustive_type_is_rejected() {
    for (source, expected) in [
        ("#![no_std] #[derive(Debug)] pub enum E { A, B(u8) }", "E { A, B }"),
        ("pub struct S<F: Fn(u8)> { pub a: Map<fn() -> u8, F>, #[serde(skip)] pub b: u8, }", "S { a, b }"),
        ("pub struct S<F>(pub (u8, u8), pub F) where F: Fn(u8);", "S(_, _)"),
        ("pub struct S;", "S"),
        ("#[non_exhaustive] pub enum E { #[non_exhaustive] A { a: u8 }, B { b: u8 } }", "E::B { b }"),
        ("#[doc(hidden)] pub struct A; #[non_exhaustive] pub struct B; pub struct S;", "S"),
        ("/// #[non_exhaustive]\npub struct S;", "S"),
        ("mod inner { pub struct S; }", "S"),
        ("macro_rules! declare { ($name:ident) => { pub struct $name; }; }", "$name"),
        (r##"fn f<'a>(_: &'a u8) { ('"', '\'', '}', "\"}", r#""}"#, br"\") } pub struct S;"##, "S"),
    ] {
        assert_eq!(rejected(&[("dml-core/src/lib.rs", source)], ""), [expected], "{source}");
    }
}

#[test]
fn extensible_and_internal_types_are_accepted() {
    let source = r#"
        #[non_exhaustive] pub struct A { pub a: u8 }
        #[non_exhaustive] pub enum B { A, B(u8), #[doc(hidden)] C { c: u8 } }
        pub struct C { pub a: u8, b: u8 }
        pub struct D(pub u8, pub(crate) u8);
        pub struct E { #[doc(hidden)] pub a: u8 }
        pub(crate) enum F { A { a: u8 } }
        #[doc(hidden)] pub enum G { A { a: u8 } }
        #[doc(hidden)] pub mod internal;
        #[cfg(test)] mod tests { pub struct H; }
        const TEXT: &str = "; pub struct I;"; /* pub struct J; */
    "#;
    let files = [
        ("dml-net/src/lib.rs", source),
        ("dml-net/src/internal/nested.rs", "pub struct K;"),
        ("dml-net/services/src/lib.rs", "pub struct L;"),
        ("dml-net/macros/src/lib.rs", "pub struct M;"),
    ];
    assert_eq!(rejected(&files, ""), Vec::<String>::new());
}

#[test]
fn a_released_type_can_move_but_not_grow() {
    let check = |source| rejected(&[("dml-net/db/src/moved.rs", source)], "Options { a }");
    assert_eq!(check("pub struct Options { pub a: u8 }"), Vec::<String>::new());
    assert_eq!(check("pub struct Options { pub a: u8, pub b: u8 }"), ["Options { a, b }"]);
}
