//! Training without a cluster, and the JSON of the extensible requests.

use axum::extract::{FromRequest, Request};
use dml::{
    Registry,
    compute::{Engine, plan},
    core::{Effort, Scope, Threshold},
    net::{
        ClientError,
        protocol::{json::parse, problem::Problem},
    },
    view::{
        self, NewModel, NewPrediction, NewStudy, NewToken, NewTraining, NewValidation, PredictionRequest,
        StudyRequest, TokenRequest, TrainingRequest,
    },
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::common::{cluster, penguins, upload};

fn request(target: &str, kinds: &[&str]) -> TrainingRequest {
    let mut request = TrainingRequest::new("penguins", target);
    request.models.extend(kinds.iter().map(|kind| NewModel { kind: (*kind).into(), ..NewModel::default() }));
    request
}

fn train_locally(request: &TrainingRequest) -> Result<plan::LocalTraining, plan::PlanError> {
    plan::train(&Engine::new(Registry::default()), request, penguins().as_slice())
}

async fn assert_same_as_on_a_cluster(request: TrainingRequest) {
    let local = train_locally(&request).expect("the request is valid");
    let cluster = cluster(1, 2);
    let client = &cluster.client;
    upload(client, "penguins", penguins()).await;
    let created = client.create_training(&request).await.expect("the request is valid");
    assert_eq!(local.id, created.id);
    let id = created.id.to_string();
    let finished = client.watch_training(&id, |_| ()).await.expect("the training exists");
    let file = client.download(&id, "native").await.expect("a model has finished");
    assert!(file == local.model.to_bytes(), "{} differs from {}", local.model.kind, finished.models[0].kind);
    let metrics = view::report(finished.models[0].metrics.as_ref()).expect("the model was evaluated");
    assert_eq!(local.metrics.values, metrics.values);
    assert!(finished.notes.iter().all(|note| local.notes.contains(note)), "{:?}", local.notes);
}

#[test]
fn a_local_training_warns_of_a_leaking_feature() {
    let rows: String = (0..200).map(|row| format!("{},{},{}\n", row % 7, row % 31, 2 * (row % 31))).collect();
    let table = format!("x,half,y\n{rows}");
    let training =
        plan::train(&Engine::new(Registry::default()), &request("y", &["linear"]), table.as_bytes());
    assert_eq!(training.unwrap().notes[0].code, "target-leakage");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_library_and_the_api_have_the_notes_of_the_terminal() {
    // The features say nothing of the rare class, and `amount` has too many words to be numeric.
    let line = |row: usize| {
        let amount = if row % 20 == 19 { "pending".to_string() } else { (row % 50).to_string() };
        format!("{amount},{},{}\n", row % 7, u8::from(row % 13 == 5))
    };
    let table = format!("amount,x,y\n{}", (0..1300).map(line).collect::<String>());
    let mut request = request("y", &["logistic"]);
    request.options.validation = Some(NewValidation::Folds(2));
    let count = |notes: &[view::Note], code: &str| notes.iter().filter(|note| note.code == code).count();
    let assert_has_type_notes = |notes: &[view::Note], upload_notes: &[view::Note]| {
        let has_warning = upload_notes.iter().any(|note| note.warning && note.columns == ["amount"]);
        assert_eq!(count(notes, "numeric-text"), usize::from(!has_warning), "{notes:?}");
        assert_eq!(count(notes, "task-inferred"), 1, "{notes:?}");
    };

    let local = plan::train(&Engine::new(Registry::default()), &request, table.as_bytes()).unwrap().notes;
    assert_has_type_notes(&local, &local);
    assert_eq!(count(&local, "rare-class-missed"), 1, "{local:?}");

    let cluster = cluster(1, 1);
    upload(&cluster.client, "penguins", table.into_bytes()).await;
    let uploaded = cluster.client.get_dataset("penguins").await.unwrap();
    assert_has_type_notes(&cluster.client.create_training(&request).await.unwrap().notes, &uploaded.notes);
}

#[test]
fn rows_without_a_target_are_counted() {
    let rows: String = (0..600).map(|row| format!("{row},{}\n", ["a", "b", ""][row % 3])).collect();
    let table = format!("x,y\n{rows}");
    let training =
        plan::train(&Engine::new(Registry::default()), &request("y", &["logistic"]), table.as_bytes());
    let notes = training.unwrap().notes;
    assert!(notes.iter().any(|note| note.message.starts_with("200 of 600 rows have no 'y'")), "{notes:?}");
}

#[tokio::test]
async fn the_default_portfolio_gives_the_model_of_a_cluster() {
    assert_same_as_on_a_cluster(request("sex", &[])).await;
}

#[tokio::test]
async fn effort_best_gives_the_model_of_a_cluster() {
    let mut request = request("body_mass_g", &["decision_tree", "ridge", "linear"]);
    request.options.effort = Some(Effort::Best);
    assert_same_as_on_a_cluster(request).await;
}

#[tokio::test]
async fn recipe_options_give_the_model_of_a_cluster() {
    let mut request = request("sex", &["logistic"]);
    request.options.weight = Some("year".into());
    request.options.positive = Some("male".into());
    request.options.threshold = Some(Threshold::Tuned("f1".into()));
    request.options.validation = Some(NewValidation::Folds(3));
    request.options.seed = Some(7);
    assert_same_as_on_a_cluster(request).await;
}

#[tokio::test]
async fn an_invalid_request_gives_the_error_of_a_cluster() {
    let mut request = request("sex", &[]);
    request.options.weight = Some("island".into());
    let local = train_locally(&request).unwrap_err();
    assert_eq!(local.column.as_deref(), Some("island"));
    let cluster = cluster(1, 0);
    upload(&cluster.client, "penguins", penguins()).await;
    let Err(ClientError::Problem(remote)) = cluster.client.create_training(&request).await else {
        panic!("the request was not refused");
    };
    assert_eq!(Problem::from(local), remote);
}

#[tokio::test]
#[allow(deprecated, reason = "the deprecated methods are under test")]
async fn deprecated_methods_forward_their_options() {
    let cluster = cluster(1, 0);
    let client = &cluster.client;
    upload(client, "penguins", penguins()).await;
    let mut options = view::RecipeOptions::default();
    options.weight = Some("year".into());
    options.time = Some("body_mass_g".into());
    options.threshold = Some(Threshold::Fixed(0.25));
    options.positive = Some("male".into());

    let basic = NewStudy::new("penguins", "sex");
    let body = json!(view::WithRecipe::new(&basic, options.clone()));
    let request: StudyRequest = serde_json::from_value(body).unwrap();
    let forwarded = client.tune_with_options(&basic, &options, Default::default()).await.unwrap();
    assert_eq!(forwarded.id, client.create_study(&request).await.unwrap().id);

    options.effort = Some(Effort::Fast);
    let basic = NewTraining::new("penguins", "sex");
    let body = json!(view::WithRecipe::new(&basic, options.clone()));
    let request: TrainingRequest = serde_json::from_value(body).unwrap();
    let forwarded = client.train_with_options(&basic, &options, Default::default()).await.unwrap();
    assert_eq!(forwarded.id, client.create_training(&request).await.unwrap().id);
}

#[test]
fn unset_options_are_not_sent() {
    let basic = json!({"dataset": "d", "target": "y"});
    assert_eq!(json!(TrainingRequest::new("d", "y")), basic);
    assert_eq!(json!(StudyRequest::new("d", "y")), basic);
    assert_eq!(json!(PredictionRequest::new("m", "d")), json!({"model": "m", "dataset": "d"}));
    assert_eq!(json!(TokenRequest::new("ci", Scope::Read)), json!({"label": "ci", "scope": "read"}));
}

/// Asserts that a request type accepts the bodies in `valid`, and reads them and their invalid variants as the wrapper
/// of release 0.2.0 does.
async fn assert_read_alike<New, Old>(valid: &[Value])
where
    New: DeserializeOwned + Serialize,
    Old: FromRequest<(), Rejection = Problem> + Serialize,
{
    let mut bodies = vec![json!(3), json!([]), json!({})];
    for body in valid {
        assert!(parse::<New>(&body.to_string()).is_ok(), "{body}");
        bodies.push(body.clone());
        let Some(fields) = body.as_object() else { continue };
        for name in fields.keys().map(String::as_str).chain(["unknown"]) {
            for value in [json!(null), json!(true), json!({"unknown": 1})] {
                let mut changed = body.clone();
                changed[name] = value;
                bodies.push(changed);
            }
        }
    }
    // The wrappers report positions in a rewritten body, and do not list later fields among the expected ones.
    let comparable = |problem: Problem| {
        let detail = problem
            .detail
            .replace(", `budget`", "")
            .replace(", `deployments`", "")
            .replace(", `fold_column`, `validate_on`", "")
            .replace(", `formats`", "")
            .replace(", `monotone`, `gap`, `timezone`, `text`", "")
            .replace(", `time_limit`", "")
            .replace(", `horizon`, `series`, `known`, `frequency`, `season`, `gaps`", "")
            .replace(", `aggregate`, `until`, `time_of_day`", "")
            .replace(", `invitation`", "")
            .replace(", `max_failed`", "")
            .replace(", `interval`", "");
        detail.split(" at line ").next().map(String::from)
    };
    for body in bodies {
        let request = Request::builder().header("content-type", "application/json");
        let request = request.body(body.to_string().into()).expect("the header is valid");
        let old = Old::from_request(request, &()).await.map(|old| json!(old));
        let new = parse::<New>(&body.to_string()).map(|new| json!(new));
        assert_eq!(new.map_err(comparable), old.map_err(comparable), "{body}");
    }
}

#[tokio::test]
#[allow(deprecated, reason = "the wrappers are the reference")]
async fn requests_are_read_as_in_earlier_releases() {
    use dml::view::{WithOwner, WithRecipe, WithRequirements};

    let shared = json!({
        "dataset": "d", "target": "y", "name": "n", "models": [{"kind": "ridge"}], "task": "regression",
        "features": ["x"], "group": "g", "validation": {"folds": 3}, "metric": "mae", "seed": 1, "priority": 2,
        "effort": "best", "weight": "w", "time": "t", "threshold": 0.5, "positive": "p", "recipe": 2,
        "requires": {"slots": 2},
    });
    let ensemble = json!({"dataset": "d", "target": "y", "ensemble": {"method": "bagging"}});
    let trainings = [shared.clone(), ensemble, json!([null, "d", "y", [], ["x"]])];
    assert_read_alike::<TrainingRequest, WithRequirements<WithRecipe<NewTraining>>>(&trainings).await;

    let search = json!({
        "dataset": "d", "target": "y", "strategy": "tpe", "trials": 9, "batch": 2, "reduction": 3, "keep": 4,
    });
    let studies = [shared, search, json!([null, "d", "y"])];
    assert_read_alike::<StudyRequest, WithRequirements<WithRecipe<NewStudy>>>(&studies).await;

    let prediction = json!({"model": "m", "dataset": "d", "name": "n", "requires": {"slots": 2}});
    assert_read_alike::<PredictionRequest, WithRequirements<NewPrediction>>(&[prediction, json!(["m", "d"])])
        .await;

    let token = json!({"label": "ci", "scope": "read", "expires_in": "1d", "owner": "ann"});
    assert_read_alike::<TokenRequest, WithOwner<NewToken>>(&[token, json!(["ci", "read"])]).await;
}
