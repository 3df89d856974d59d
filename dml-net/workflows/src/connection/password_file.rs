//! A database password that may change while the worker runs.

use std::{path::PathBuf, sync::Mutex};

use super::{fields::read_secret, redact::Redactor};

pub(super) struct PasswordFile {
    path: PathBuf,
    /// Masks the password that was read last.
    redactor: Mutex<Redactor>,
}

impl PasswordFile {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, redactor: Mutex::default() }
    }

    /// Returns the current password, or `None` if the file cannot be read.
    pub(super) fn read(&self) -> Option<String> {
        let password = read_secret(&self.path);
        let password =
            password.inspect_err(|error| tracing::warn!(error, "cannot read a database password")).ok()?;
        *self.redactor.lock().expect("lock poisoned") = Redactor::new(std::slice::from_ref(&password));
        Some(password)
    }

    pub(super) fn redact(&self, text: &str) -> String {
        self.redactor.lock().expect("lock poisoned").redact(text)
    }
}
