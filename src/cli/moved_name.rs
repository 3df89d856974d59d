//! Tells the user when a new training takes the name of an earlier one.

use dml_compute::table::find_columns;
use dml_net::view::{DatasetView, TrainingView};

use crate::cli::{connect::Session, leaderboard};

/// Returns the name that the cluster gives a training by default: `DATASET-TARGET`.
pub(crate) fn default_name(dataset: &DatasetView, target: &str) -> String {
    let columns = Vec::from_iter(dataset.columns.iter().map(|column| column.name.as_str()));
    let target = find_columns(&[target.into()], &columns).map_or(target, |found| columns[found[0]]);
    let name = format!("{}-{target}", dataset.name.as_deref().unwrap_or("training"));
    name.chars().filter(|c| c.is_alphanumeric() || "-_.".contains(*c)).take(100).collect()
}

/// A name, and the training that had it before the command.
pub(crate) struct NameHolder {
    name: String,
    training: Option<TrainingView>,
}

impl NameHolder {
    /// Call this before creating the training, because the cluster does not report a name's earlier holders.
    pub(crate) async fn find(session: &Session<'_>, name: String) -> Self {
        let training =
            if session.console.json { None } else { session.client.get_training(&name).await.ok() };
        Self { name, training }
    }

    /// Prints a note if the name has moved to `new`.
    pub(crate) fn report(&self, session: &Session<'_>, new: &TrainingView) {
        let has_moved =
            |earlier: &&TrainingView| earlier.id != new.id && new.name.as_ref() == Some(&self.name);
        let Some(earlier) = self.training.as_ref().filter(has_moved) else { return };
        let id = earlier.id.short();
        let result =
            leaderboard::best_result(earlier).map(|result| format!(" ({result})")).unwrap_or_default();
        let text = session.console.wrap(&format!(
            "note: the name {} has moved to this training; --name keeps trainings apart. The earlier one{result} is \
             still available by its ID:",
            self.name
        ));
        let dml = session.connection.command_prefix();
        session.console.eprint(&format!("\n{text}\n  {dml} training show {id}"));
    }
}
