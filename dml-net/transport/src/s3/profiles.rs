//! Parses the AWS shared configuration files, `~/.aws/config` and `~/.aws/credentials`.
//!
//! They are not quite INI: a key without a value starts an indented group of keys, and quotes have no meaning.

use std::{collections::BTreeMap, path::Path};

use super::error::S3ConfigError;

/// Maximum size of a configuration file, a token file or a CA bundle.
pub(super) const MAX_FILE_BYTES: u64 = 4 << 20;

/// The sections of both files, by the names that they have in the config file, such as `profile prod`. A key in a group
/// is stored as `GROUP.KEY`.
#[derive(Default)]
pub(super) struct Profiles(BTreeMap<String, BTreeMap<String, String>>);

impl Profiles {
    /// Reads the files that exist. Values in the credentials file win.
    pub(super) fn load(config: Option<&Path>, credentials: Option<&Path>) -> Result<Self, S3ConfigError> {
        let mut profiles = Self::default();
        for (path, section_prefix) in [(config, ""), (credentials, "profile ")] {
            let Some(path) = path.filter(|path| path.exists()) else { continue };
            let text = read_file(path).map_err(S3ConfigError::new)?;
            // The line may hold a secret, so the error does not quote it.
            profiles.parse(&text, section_prefix).map_err(|line| {
                S3ConfigError::new(format!(
                    "{}, line {line}: expected [SECTION] or KEY = VALUE",
                    path.display()
                ))
            })?;
        }
        Ok(profiles)
    }

    /// Adds the sections of a file. The error is the number of an invalid line.
    fn parse(&mut self, text: &str, section_prefix: &str) -> Result<(), usize> {
        let mut section = None;
        // The indentation and the name of the key that started the current group.
        let mut group: Option<(usize, String)> = None;
        for (number, line) in (1_usize..).zip(text.trim_start_matches('\u{feff}').lines()) {
            let content = line.trim();
            if content.is_empty() || content.starts_with(['#', ';']) {
                continue;
            }
            if let Some(header) = content.strip_prefix('[') {
                let (name, _) = header.split_once(']').ok_or(number)?;
                let name = name.replace('"', "").split_whitespace().collect::<Vec<_>>().join(" ");
                let prefix = if name == "default" { "profile " } else { section_prefix };
                section = Some(self.0.entry(format!("{prefix}{name}")).or_default());
                group = None;
                continue;
            }
            let (key, value) = content.split_once('=').ok_or(number)?;
            let key = key.trim().to_ascii_lowercase();
            let value = value.split(" #").next().unwrap_or_default().trim();
            let indentation = line.len() - line.trim_start().len();
            group = group.filter(|(outer, _)| indentation > *outer);
            let values = section.as_mut().ok_or(number)?;
            match &group {
                Some((_, name)) => drop(values.insert(format!("{name}.{key}"), value.into())),
                None if value.is_empty() => group = Some((indentation, key)),
                None => drop(values.insert(key, value.into())),
            }
        }
        Ok(())
    }

    pub(super) fn has_profile(&self, name: &str) -> bool {
        self.0.contains_key(&format!("profile {name}"))
    }

    pub(super) fn profile_names(&self) -> Vec<&str> {
        self.0.keys().filter_map(|section| section.strip_prefix("profile ")).collect()
    }

    /// Returns a value from a section such as `profile prod` or `services local`.
    pub(super) fn get(&self, section: &str, key: &str) -> Option<&str> {
        self.0.get(section)?.get(key).map(String::as_str)
    }
}

/// Reads a text file of at most [`MAX_FILE_BYTES`].
pub(super) fn read_file(path: &Path) -> Result<String, String> {
    crate::external::read_text_file(path, MAX_FILE_BYTES)
}
