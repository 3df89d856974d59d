//! Fills in the defaults of a request to fit an ensemble.

use dml_compute::{
    plan::internal::{MAX_MEMBERS, needs_regression, resolve_task},
    table::{ReadOptions, TableReader},
};
use dml_core::{
    Digest, ErrorCode, Method, Task,
    node::{Request, Response},
    record::RecordKind,
};
use dml_net_protocol::{
    problem::Problem,
    view::{NewEnsemble, NewFit, NewModel, NewValidation, TrainingRequest},
};
use dml_net_transport::telemetry::trace::propagate;
use tokio::runtime::Handle;

use crate::{
    Context,
    datasets::import::{self, resolve_dataset},
    lookup::{db_request, resolve_id, unexpected_response},
};

/// House sales in Windsor, Canada, 1987 (Anglin and Gencay 1996). A copy of the repository's
/// `data/houses.csv`, because a packaged crate can only include its own files.
const HOUSES: &str = include_str!("../../../data/houses.csv");

/// Name and target column of the built-in dataset.
const HOUSES_NAME: &str = "houses";
const HOUSES_TARGET: &str = "price";

/// Default number of members.
const DEFAULT_MEMBERS: u32 = 5;

/// Default members: weak learners that make different kinds of error.
const DEFAULT_REGRESSORS: [&str; 5] =
    ["ridge", "decision_tree", "knn_regressor", "linear_svr", "elastic_net"];
const DEFAULT_CLASSIFIERS: [&str; 5] =
    ["logistic", "decision_tree", "knn_classifier", "gaussian_nb", "linear_svm"];

/// Default algorithm for bagging. Its trees are deep enough that their errors differ.
const DEFAULT_BAGGED_ALGORITHM: &str = "decision_tree";

/// Converts a fit request into the equivalent training request.
pub(crate) async fn to_training(cx: &Context, new: NewFit, name: &str) -> Result<TrainingRequest, Problem> {
    let mut task = new.task;
    let (dataset, target) = match (&new.dataset, &new.target) {
        (Some(dataset), Some(target)) => {
            let details = resolve_dataset(cx, dataset, None).await?;
            let names: Vec<&str> = details.columns.iter().map(|column| column.name.as_str()).collect();
            let found = dml_compute::table::find_columns(std::slice::from_ref(target), &names);
            let target = found.map_or_else(|_| target.clone(), |at| names[at[0]].to_owned());
            task = task.or(details.known_task(&target));
            (details.id, target)
        }
        (None, target) => {
            (ensure_houses_dataset(cx).await?, target.clone().unwrap_or_else(|| HOUSES_TARGET.into()))
        }
        (Some(dataset), None) => {
            let detail = format!("the target is missing: set it to the column of '{dataset}' to predict");
            return Err(Problem::of(ErrorCode::BadEnsemble, detail));
        }
    };
    let description = cx.dataset(dataset).await?;
    let algorithms = new.models.iter().map(|model| (model.kind.as_str(), &model.params));
    let task =
        resolve_task(&description, task, &target, needs_regression(&cx.worker.engine, algorithms, None));
    let method = new.method.unwrap_or(Method::Averaging);
    let members = choose_members(new.models, new.members, method, task)?;
    let mut request = TrainingRequest::new(dataset.to_string(), target).task(task).models(members);
    request.name = Some(name.into());
    request.ensemble = Some(NewEnsemble { method, min_members: new.min_members });
    request.options.features = new.features;
    request.options.validation = new.holdout.map(NewValidation::Holdout);
    request.options.seed = new.seed;
    Ok(request)
}

/// Chooses the members from the requested models, member count and method.
fn choose_members(
    models: Vec<NewModel>,
    count: Option<u32>,
    method: Method,
    task: Task,
) -> Result<Vec<NewModel>, Problem> {
    let invalid = |detail: String| Err(Problem::of(ErrorCode::BadEnsemble, detail));
    let model = |kind: &str| NewModel { kind: kind.into(), ..NewModel::default() };
    let defaults = match task {
        Task::Regression => DEFAULT_REGRESSORS,
        Task::Classification => DEFAULT_CLASSIFIERS,
    };
    let member_count = count.unwrap_or(DEFAULT_MEMBERS);
    match (method, models.as_slice()) {
        (_, [_, _, ..]) if count.is_none_or(|count| count as usize == models.len()) => Ok(models),
        (_, [_, _, ..]) => invalid(format!(
            "{} models are listed, but `members` is {member_count}: omit `members`",
            models.len()
        )),
        (Method::Bagging, one) if (2..=MAX_MEMBERS).contains(&(member_count as usize)) => {
            let one = one.first().cloned().unwrap_or_else(|| model(DEFAULT_BAGGED_ALGORITHM));
            Ok(vec![one; member_count as usize])
        }
        (Method::Bagging, _) => {
            invalid(format!("`members` must be from 2 to {MAX_MEMBERS}, not {member_count}"))
        }
        (_, [one]) => invalid(format!(
            "a single {} model is not an ensemble: list more models, or use bagging",
            one.kind
        )),
        (_, []) if (2..=defaults.len()).contains(&(member_count as usize)) => {
            Ok(defaults[..member_count as usize].iter().map(|kind| model(kind)).collect())
        }
        (_, []) => invalid(format!(
            "without `models`, `members` must be from 2 to {}, one per default algorithm, not \
             {member_count}: list the models, or use bagging",
            defaults.len()
        )),
    }
}

/// Returns the ID of the built-in dataset, and creates it if necessary. If another dataset is already named
/// `houses`, that one keeps the name.
async fn ensure_houses_dataset(cx: &Context) -> Result<Digest, Problem> {
    let importer = cx.clone();
    let runtime = Handle::current();
    let reader = TableReader::new(ReadOptions::default());
    // The table is a few kilobytes, and is parsed on every request.
    let destination = cx.worker.link.local_upload();
    let chunks_to = destination.clone();
    let import = propagate(move || import::parse(&importer, &runtime, &chunks_to, reader, HOUSES.as_bytes()));
    let import = tokio::task::spawn_blocking(import).await;
    let (dataset, ..) = import.map_err(|error| Problem::internal(error.to_string()))??;
    let id = dataset.id().owned_by(cx.new_owner().await?);
    match db_request(cx, Request::Watch { id, seen: 0, wait_ms: 0 }).await {
        Ok(_) => return Ok(id),
        Err(problem) if problem.status == 404 => {}
        Err(problem) => return Err(problem),
    }
    let name = match resolve_id(cx, RecordKind::Dataset, HOUSES_NAME).await {
        Err(problem) if problem.status == 404 => Some(HOUSES_NAME.into()),
        Err(problem) => return Err(problem),
        Ok(_) => None,
    };
    let Response::Created { id, .. } = import::create(cx, &destination, &dataset, name).await? else {
        return Err(unexpected_response());
    };
    Ok(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn algorithms(
        models: &[&str],
        count: Option<u32>,
        method: Method,
        task: Task,
    ) -> Result<Vec<String>, String> {
        let models = models.iter().map(|kind| NewModel { kind: (*kind).into(), ..NewModel::default() });
        let members =
            choose_members(models.collect(), count, method, task).map_err(|problem| problem.detail)?;
        Ok(members.into_iter().map(|model| model.kind).collect())
    }

    #[test]
    fn members_are_derived_from_the_request() {
        use Method::{Averaging, Bagging};
        let regression = |models: &[&str], count, method| algorithms(models, count, method, Task::Regression);
        assert_eq!(regression(&[], None, Averaging).unwrap(), DEFAULT_REGRESSORS);
        assert_eq!(regression(&[], Some(2), Averaging).unwrap(), ["ridge", "decision_tree"]);
        assert_eq!(algorithms(&[], None, Averaging, Task::Classification).unwrap(), DEFAULT_CLASSIFIERS);
        assert_eq!(regression(&[], Some(3), Bagging).unwrap(), ["decision_tree"; 3]);
        assert_eq!(regression(&["ridge"], None, Bagging).unwrap(), ["ridge"; 5]);
        assert_eq!(regression(&["ridge", "lasso"], None, Bagging).unwrap(), ["ridge", "lasso"]);
        for (models, count, method) in [
            (&["ridge"][..], None, Averaging),
            (&["ridge", "lasso"], Some(3), Averaging),
            (&[], Some(6), Averaging),
            (&[], Some(1), Averaging),
            (&[], Some(1), Bagging),
        ] {
            assert!(regression(models, count, method).unwrap_err().len() > 20);
        }
    }

    #[test]
    fn default_algorithms_exist_and_support_their_task() {
        let registry = dml_compute::Registry::default();
        for (task, algorithms) in
            [(Task::Regression, DEFAULT_REGRESSORS), (Task::Classification, DEFAULT_CLASSIFIERS)]
        {
            assert!(
                algorithms
                    .iter()
                    .chain([&DEFAULT_BAGGED_ALGORITHM])
                    .all(|kind| { registry.check(kind, task, &dml_core::Params::default()).is_ok() })
            );
        }
    }
}
