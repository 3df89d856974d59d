//! The history of acknowledged writes, which is the oracle of the fault matrix.

use std::collections::{BTreeMap, BTreeSet};

use dml_core::{RecordKind, ledger::Namespace};
use dml_net::serving::LogPart;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::site::{Site, eventually};

#[derive(Default)]
pub(super) struct History {
    /// For each path, the texts that its response must contain, or `None` if it must not be found.
    facts: BTreeMap<String, Option<Vec<String>>>,
    /// The types that have been written since the last [`Self::assert_covers_every_type`].
    types: BTreeSet<&'static str>,
}

impl History {
    pub(super) fn add(&mut self, r#type: &'static str, path: impl Into<String>, text: impl Into<String>) {
        self.types.insert(r#type);
        self.facts.entry(path.into()).or_default().get_or_insert_default().push(text.into());
    }

    pub(super) fn add_deletion(&mut self, path: impl Into<String>) {
        self.facts.insert(path.into(), None);
    }

    /// Forgets what a later write may have changed.
    pub(super) fn forget(&mut self, path: &str) {
        self.facts.remove(path);
    }

    pub(super) async fn verify(&self, site: &Site) {
        for (path, texts) in &self.facts {
            eventually(path, async || {
                let (status, body) = site.call(None, "GET", path, &Value::Null).await;
                match (texts, status) {
                    (None, 404) => Ok(()),
                    (Some(texts), 200) => match texts.iter().find(|text| !body.contains(*text)) {
                        Some(lost) => Err(format!("{lost} was acknowledged, but is not in {body}")),
                        None => Ok(()),
                    },
                    _ => Err(format!("expected {texts:?}, but got {status}: {body}")),
                }
            })
            .await;
        }
    }

    pub(super) fn assert_covers_every_type(&mut self) {
        let mut expected = BTreeSet::from_iter(variants::<RecordKind>("record"));
        expected.extend(variants::<Namespace>("ledger"));
        expected.extend(LogPart::ALL.map(|part| format!("log {}", part.name())));
        expected.extend(["audit".into(), "drift".into()]);
        let written = std::mem::take(&mut self.types).into_iter().map(String::from).collect();
        assert_eq!(expected, written, "the workload must use every type of resource and stream");
    }
}

/// Returns the names of an enum's variants, which serde lists when it finds an unknown one.
fn variants<T: DeserializeOwned + std::fmt::Debug>(family: &str) -> Vec<String> {
    let error = serde_json::from_value::<T>("?".into()).unwrap_err().to_string();
    error.split('`').skip(3).step_by(2).map(|name| format!("{family} {name}")).collect()
}
