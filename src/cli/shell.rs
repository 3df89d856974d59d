//! Quoting for the commands that hints suggest.
//!
//! On Windows, a command has a form that both PowerShell and `cmd.exe` accept, wherever there is one.

use std::{env, path::Path};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Shell {
    Posix,
    Cmd,
    /// The version that comes with Windows. It passes double quotes to programs unescaped.
    PowerShell5,
    PowerShell7,
}

impl Shell {
    /// Guesses the user's shell from the variables that it has set.
    fn current() -> Self {
        let modules = || env::var("PSModulePath").unwrap_or_default().to_lowercase();
        if !cfg!(windows) || env::var_os("MSYSTEM").is_some() {
            Self::Posix
        } else if env::var_os("PROMPT").is_some() {
            Self::Cmd
        } else if modules().contains(r"\powershell\modules") {
            Self::PowerShell7
        } else {
            Self::PowerShell5
        }
    }

    fn quote(self, text: &str) -> String {
        if self.is_bare(text) {
            return text.into();
        }
        let expands = text.contains(['$', '`', '"', '“', '”', '„']);
        match self {
            Self::Posix => format!("'{}'", text.replace('\'', r"'\''")),
            Self::PowerShell5 if expands => literal(&escape_for_program(text, r#"\""#, false)),
            Self::PowerShell7 if expands => literal(text),
            Self::Cmd if names_variable(text) => {
                // A caret escapes only outside quotes.
                Vec::from_iter(text.split('%').map(double_quoted)).join("^%")
            }
            Self::Cmd | Self::PowerShell5 | Self::PowerShell7 => double_quoted(text),
        }
    }

    fn is_bare(self, text: &str) -> bool {
        let symbols = if self == Self::Posix { "-_./:=,+@%" } else { r"-_./:=+\" };
        // PowerShell splits a word such as `-1.5`.
        let is_split = self != Self::Posix && text.starts_with('-') && text.contains(['.', ':']);
        !text.is_empty()
            && !is_split
            && text.chars().all(|c| c.is_ascii_alphanumeric() || symbols.contains(c))
    }

    fn program(self, path: &str) -> String {
        if self == Self::Posix {
            return self.quote(path);
        }
        // PowerShell takes a word that starts with a quote for a string, and runs no relative path without a dot.
        let relative = path.trim_start_matches(r".\");
        let (start, rest) = match path.split_at_checked(3) {
            Some((drive, rest)) if drive.ends_with(r":\") => (drive, rest),
            _ if path.starts_with(r"\\") => path.split_at(2),
            _ => (r".\", relative),
        };
        format!("{start}{}", self.quote(rest))
    }
}

/// Returns a verbatim string of PowerShell, which also ends at a typographic apostrophe.
fn literal(text: &str) -> String {
    let doubled = text.chars().flat_map(|c| std::iter::repeat_n(c, if "'‘’‚‛".contains(c) { 2 } else { 1 }));
    format!("'{}'", String::from_iter(doubled))
}

/// Returns `true` if `cmd.exe` would replace a part such as `%PATH%`.
fn names_variable(text: &str) -> bool {
    let parts = Vec::from_iter(text.split('%'));
    let enclosed = parts.get(1..parts.len() - 1).unwrap_or_default();
    enclosed.iter().any(|name| env::var_os(name).is_some())
}

/// Quotes one argument in the command line of a Windows program.
pub(crate) fn double_quoted(text: &str) -> String {
    format!("\"{}\"", escape_for_program(text, "\"\"", true))
}

/// Replaces each double quote with `quote`. The C runtime halves the backslashes before any quote, so they are doubled.
fn escape_for_program(text: &str, quote: &str, is_enclosed: bool) -> String {
    let doubled = |part: &str| format!("{part}{}", &part[part.trim_end_matches('\\').len()..]);
    let mut parts = Vec::from_iter(text.split('"'));
    let last = parts.pop().unwrap_or_default();
    let last = if is_enclosed { doubled(last) } else { last.into() };
    Vec::from_iter(parts.into_iter().map(doubled).chain([last])).join(quote)
}

/// Quotes `text` as a single shell word, if necessary.
pub(crate) fn quote(text: &str) -> String {
    Shell::current().quote(text)
}

/// Returns `true` if the user's shell has continuation lines, command substitution and empty arguments as `sh` does.
pub(crate) fn is_posix() -> bool {
    Shell::current() == Shell::Posix
}

/// Returns the word that starts this program.
pub(crate) fn own_program() -> String {
    let started = env::args_os().next().unwrap_or_else(|| "dml".into());
    let started = Path::new(&started);
    if started.components().count() == 1 {
        return quote(&started.to_string_lossy());
    }
    // PowerShell passes the whole path, whatever the user has typed.
    if cfg!(windows)
        && let Some(name) = name_on_path(started)
    {
        return quote(&name);
    }
    let relative = env::current_dir().ok().and_then(|directory| started.strip_prefix(directory).ok());
    let path = match relative {
        Some(name) if name.components().count() == 1 => Path::new(".").join(name),
        _ => relative.unwrap_or(started).into(),
    };
    Shell::current().program(&path.to_string_lossy())
}

/// Returns a program's name without its extension, if a search of `PATH` finds that very file.
fn name_on_path(program: &Path) -> Option<String> {
    let (path, file) = (env::var_os("PATH")?, program.file_name()?);
    let found = env::split_paths(&path).find_map(|directory| directory.join(file).canonicalize().ok())?;
    (found == program.canonicalize().ok()?).then_some(program.file_stem()?.to_str()?.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOWS: [Shell; 3] = [Shell::Cmd, Shell::PowerShell5, Shell::PowerShell7];

    #[test]
    fn words_with_spaces_and_quotes_stay_one_word() {
        let quote = |text| Shell::Posix.quote(text);
        assert_eq!(quote("penguins-species/ridge"), "penguins-species/ridge");
        assert_eq!(quote("my table"), "'my table'");
        assert_eq!(quote("it's"), r"'it'\''s'");
        assert_eq!(quote(""), "''");
    }

    #[test]
    fn the_shells_of_windows_share_the_form_of_ordinary_words() {
        for shell in WINDOWS {
            let words = [r"C:\data\a.csv", "it's here", "a,b", "-1.5", r"my data\", "%Y-%m"];
            let quoted =
                [r"C:\data\a.csv", r#""it's here""#, r#""a,b""#, r#""-1.5""#, r#""my data\\""#, r#""%Y-%m""#];
            assert_eq!(words.map(|word| shell.quote(word)), quoted);
            let programs = [r"C:\Program Files\dml.exe", r"bin\dml.exe", r".\dml.exe"];
            let quoted = [r#"C:\"Program Files\dml.exe""#, r".\bin\dml.exe", r".\dml.exe"];
            assert_eq!(programs.map(|path| shell.program(path)), quoted);
        }
    }

    #[test]
    fn no_shell_of_windows_expands_a_name() {
        assert_eq!(WINDOWS.map(|shell| shell.quote("$'s")), [r#""$'s""#, "'$''s'", "'$''s'"]);
        assert_eq!(WINDOWS.map(|shell| shell.quote(r#"5""#)), [r#""5""""#, r#"'5\"'"#, r#"'5"'"#]);
        assert_eq!(Shell::Cmd.quote("a%PATH%b"), r#""a"^%"PATH"^%"b""#);
    }
}
