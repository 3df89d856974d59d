//! Hyperparameter search: trials are identical on any cluster, and the best ones are trained at the end.

use std::time::Duration;

use dml::{
    Client, ClientError,
    core::{Params, Strategy, Value, training::State},
    view::{NewSpace, NewValidation, Paging, Range, SearchDomain, StudyRequest, StudyView, TrialsView},
};

use crate::common::{TestCluster, cluster, edited, houses, penguins, upload};

const LONG: Duration = Duration::from_secs(120);

fn space(kind: &str, domain: &[(&str, SearchDomain)], fixed: &[(&str, Value)]) -> NewSpace {
    NewSpace {
        kind: kind.into(),
        params: Params(fixed.iter().map(|(name, value)| (name.to_string(), value.clone())).collect()),
        space: domain.iter().map(|(name, domain)| (name.to_string(), domain.clone())).collect(),
    }
}

fn range(low: f64, high: f64, log: bool) -> SearchDomain {
    SearchDomain::Range(Range { low, high, log })
}

fn boosting() -> NewSpace {
    let domain = [("learning_rate", range(0.02, 0.5, true)), ("max_leaves", range(2.0, 16.0, false))];
    space("gradient_boosting", &domain, &[("n_estimators", Value::Int(8))])
}

fn study(strategy: Strategy, trials: u32) -> StudyRequest {
    let models = vec![boosting()];
    let validation = Some(NewValidation::Holdout(0.2));
    edited!(
        StudyRequest::new("houses", "price"),
        models = models,
        options.validation = validation,
        strategy = Some(strategy),
        trials = Some(trials)
    )
}

async fn run_study(cluster: &TestCluster, new: &StudyRequest) -> (StudyView, TrialsView) {
    let study = cluster.client.create_study(new).await.unwrap();
    let mut done = Vec::new();
    let study =
        cluster.client.watch_study(&study.id.to_string(), |study| done.push(study.done)).await.unwrap();
    assert_eq!(study.state, State::Succeeded, "{study:#?}");
    assert!(done.is_sorted() && done.last() == Some(&study.done), "{done:?}");
    let trials = cluster.client.trials(&study.id.to_string()).await.unwrap();
    (study, trials)
}

#[tokio::test(flavor = "multi_thread")]
async fn trials_are_identical_for_any_number_of_workers() {
    for strategy in [Strategy::Tpe, Strategy::Halving] {
        let mut seen = Vec::new();
        for (workers, slots) in [(1, 1), (7, 1), (2, 3)] {
            let cluster = cluster(workers, slots);
            upload(&cluster.client, "houses", houses()).await;
            let (study, trials) = run_study(&cluster, &study(strategy, 16)).await;
            assert_eq!((study.done, study.failed, trials.items.len()), (16, 0, 16));
            seen.push((study.id, study.training, trials.items));
        }
        assert!(seen.windows(2).all(|two| two[0] == two[1]), "{strategy:?}: {seen:#?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn killing_workers_does_not_affect_trials() {
    let baseline = cluster(3, 1);
    upload(&baseline.client, "houses", houses()).await;
    let undisturbed = run_study(&baseline, &study(Strategy::Tpe, 24)).await;
    let cluster = cluster(3, 1);
    upload(&cluster.client, "houses", houses()).await;
    let id = cluster.client.create_study(&study(Strategy::Tpe, 24)).await.unwrap().id.to_string();
    for killed in &cluster.running[..2] {
        let so_far = cluster.client.study(&id, Duration::from_millis(50)).await.unwrap();
        assert!(so_far.state != State::Failed, "{so_far:#?}");
        killed.abort();
    }
    let study = cluster.client.study(&id, LONG).await.unwrap();
    assert_eq!((study.state, study.training), (State::Succeeded, undisturbed.0.training));
    assert_eq!(cluster.client.trials(&id).await.unwrap().items, undisturbed.1.items);
}

/// Returns a study with slow trials.
fn slow_study() -> StudyRequest {
    let fixed = [("n_estimators", Value::Int(400)), ("max_leaves", Value::Int(31))];
    let models = vec![space("gradient_boosting", &[("learning_rate", range(0.02, 0.5, true))], &fixed)];
    edited!(
        StudyRequest::new("houses", "price"),
        models = models,
        trials = Some(4),
        options.validation = Some(NewValidation::Folds(5))
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_of_a_dead_worker_expire() {
    let cluster = cluster(2, 1);
    upload(&cluster.client, "houses", houses()).await;
    let id = cluster.client.create_study(&slow_study()).await.unwrap().id.to_string();
    let holds = async |worker: &str| {
        let routing = cluster.client.routing(&id).await.unwrap();
        routing.leases.iter().any(|lease| lease.worker == worker)
    };
    while !holds("w0").await {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    cluster.running[0].abort();
    tokio::time::sleep(Duration::from_millis(1500)).await;
    assert!(!holds("w0").await, "the lease is no longer renewed");
    let study = cluster.client.study(&id, LONG).await.unwrap();
    assert_eq!((study.state, study.done), (State::Succeeded, 4));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_best_trials_are_trained_under_the_name_of_the_study() {
    let cluster = cluster(2, 1);
    upload(&cluster.client, "penguins", penguins()).await;
    let models = vec![
        space("ridge_classifier", &[("alpha", range(0.001, 10.0, true))], &[]),
        space(
            "decision_tree",
            &[("max_depth", SearchDomain::Values([1, 3, 5].map(Value::Int).to_vec()))],
            &[],
        ),
    ];
    let new = edited!(
        StudyRequest::new("penguins", "species"),
        models = models,
        strategy = Some(Strategy::Random),
        trials = Some(12),
        options.metric = Some("macro_f1".into()),
        keep = Some(3),
        options.validation = Some(NewValidation::Folds(3))
    );
    let (study, trials) = run_study(&cluster, &new).await;
    assert_eq!(study.name.as_deref(), Some("penguins-species-tuned"));
    let training = cluster.client.watch_training("penguins-species-tuned", |_| ()).await.unwrap();
    assert_eq!((Some(training.id), training.models.len()), (study.training, 3));
    for model in &training.models {
        let trial = &trials.items[model.place];
        assert!(
            model.kind == trial.kind
                && trial.params.0.iter().all(|(name, value)| model.params.0[name] == *value)
        );
    }
    assert_eq!(
        (training.validation, training.metric.as_deref()),
        (NewValidation::Holdout(0.2), Some("macro_f1"))
    );
    let predicted = cluster.client.predict_csv("penguins-species-tuned", penguins().into()).await.unwrap();
    assert_eq!(predicted.iter().filter(|byte| **byte == b'\n').count(), 345);
    let csv = cluster.client.trials_csv("penguins-species-tuned").await.unwrap();
    let csv = std::str::from_utf8(&csv).unwrap();
    assert!(
        csv.starts_with("rank,trial,kind,macro_f1,rounds,of_rounds,param.alpha,param.max_depth,error\n"),
        "{csv}"
    );
    assert_eq!(csv.lines().count(), 13);
    // The same request returns the same study. Deleting the study keeps its training.
    assert_eq!(cluster.client.create_study(&new).await.unwrap().id, study.id);
    let listed = cluster.client.studies(&Paging::newest(10)).await.unwrap();
    assert_eq!(listed.items.iter().map(|study| study.id).collect::<Vec<_>>(), [study.id]);
    cluster.client.delete(dml::core::record::RecordKind::Study, "penguins-species-tuned").await.unwrap();
    assert!(cluster.client.studies(&Paging::newest(10)).await.unwrap().items.is_empty());
    assert_eq!(cluster.client.get_training("penguins-species-tuned").await.unwrap().id, training.id);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_reserved_rows_the_final_model_reproduces_the_score_of_its_trial() {
    let cluster = cluster(1, 1);
    let client = &cluster.client;
    // A study cannot reserve any of so few rows.
    let table = String::from_utf8(houses()).unwrap();
    upload(client, "houses", Vec::from_iter(table.lines().take(20)).join("\n").into()).await;
    let request = study(Strategy::Random, 4);
    let created = client.create_study(&request).await.unwrap();
    let study = client.study(&created.id.to_string(), LONG).await.unwrap();
    let training = client.watch_training(&study.training.unwrap().to_string(), |_| ()).await.unwrap();
    let rmse = dml::view::report(training.models[0].metrics.as_ref()).unwrap().get("rmse");
    assert_eq!((rmse, study.nested), (study.leaders[0].score, false));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_canceled_study_can_be_resumed() {
    // No worker computes yet.
    let cluster = cluster(0, 1);
    upload(&cluster.client, "houses", houses()).await;
    let new = study(Strategy::Tpe, 8);
    let id = cluster.client.create_study(&new).await.unwrap().id.to_string();
    let busy = cluster.client.delete(dml::core::record::RecordKind::Dataset, "houses").await.unwrap_err();
    assert!(matches!(&busy, ClientError::Problem(problem) if problem.code == "in-use"), "{busy}");
    let cancelled = cluster.client.cancel_study(&id).await.unwrap();
    assert_eq!(cancelled.state, State::Cancelled);
    cluster.work();
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(
        cluster.client.study(&id, Duration::ZERO).await.unwrap().done,
        0,
        "a canceled study makes no progress"
    );
    assert_ne!(cluster.client.create_study(&new).await.unwrap().state, State::Cancelled);
    let study = cluster.client.study(&id, LONG).await.unwrap();
    assert_eq!((study.state, study.done), (State::Succeeded, 8));
    let over = cluster.client.cancel_study(&id).await.unwrap_err();
    assert!(matches!(&over, ClientError::Problem(problem) if problem.code == "not-cancellable"), "{over}");
}

async fn rejection(client: &Client, new: StudyRequest) -> (String, String) {
    match client.create_study(&new).await {
        Err(ClientError::Problem(problem)) => (problem.code.to_string(), problem.detail.clone()),
        other => panic!("expected a rejection: {other:?}"),
    }
}

#[tokio::test]
async fn invalid_studies_are_rejected_with_a_reason() {
    let cluster = cluster(0, 1);
    upload(&cluster.client, "houses", houses()).await;
    let with = |models: Vec<NewSpace>| edited!(StudyRequest::new("houses", "price"), models = models);
    let ridge = |name, domain| with(vec![space("ridge", &[(name, domain)], &[])]);
    let values =
        |values: &[f64]| SearchDomain::Values(values.iter().map(|value| Value::Float(*value)).collect());
    let cases = [
        (ridge("alfa", values(&[1.0])), "param-unknown", "alfa"),
        (ridge("alpha", values(&[1.0, -1.0])), "param-value", "-1"),
        (ridge("alpha", values(&[])), "space-empty", "alpha"),
        (ridge("alpha", range(1.0, 1.0, false)), "bad-space", "alpha"),
        (ridge("alpha", range(-1.0, 1.0, false)), "param-value", "alpha"),
        (ridge("alpha", range(0.0, 1.0, true)), "bad-space", "logarithm"),
        (with(vec![space("linear", &[], &[])]), "space-empty", "linear"),
        (with(vec![space("forrest", &[], &[])]), "kind-unknown", "forrest"),
        (with(vec![space("gaussian_nb", &[], &[])]), "kind-task", "regression"),
        (
            with(vec![space("ridge", &[("alpha", values(&[1.0]))], &[("alpha", Value::Int(1))])]),
            "param-twice",
            "alpha",
        ),
        (
            with(vec![space("gradient_boosting", &[("max_leaves", range(2.5, 9.0, false))], &[])]),
            "bad-space",
            "integer",
        ),
        (with(vec![boosting(), boosting()]), "model-twice", "gradient_boosting"),
        (edited!(with(vec![boosting()]), strategy = Some(Strategy::Grid)), "grid-of-ranges", "random"),
        (
            edited!(ridge("alpha", values(&[1.0])), strategy = Some(Strategy::Halving)),
            "kind-not-gradual",
            "gradient_boosting",
        ),
        (edited!(with(vec![]), options.metric = Some("roc_auc".into())), "metric-unknown", "rmse"),
        (ridge("alpha", values(&[1.0; 1_001])), "bad-study", "1001"),
        (with(vec![boosting(); 101]), "bad-study", "101"),
        (edited!(with(vec![]), trials = Some(0)), "bad-study", "trials"),
        (edited!(with(vec![]), trials = Some(10_001)), "bad-study", "10000"),
        (edited!(with(vec![]), batch = Some(0)), "bad-study", "batch"),
        (edited!(with(vec![]), reduction = Some(1)), "bad-study", "reduction"),
        (edited!(with(vec![]), keep = Some(0)), "bad-study", "keep"),
        (edited!(with(vec![]), target = "prise".into()), "target-missing", "prise"),
        (edited!(with(vec![]), options.validation = Some(NewValidation::Holdout(1.5))), "bad-holdout", "1.5"),
        (edited!(with(vec![]), name = Some("a/b".into())), "bad-name", "name"),
    ];
    for (new, code, fragment) in cases {
        let (given, detail) = rejection(&cluster.client, new).await;
        assert_eq!(given, code, "{detail}");
        assert!(detail.contains(fragment), "{detail}");
    }
    let missing = cluster.client.study("nothing", Duration::ZERO).await.unwrap_err();
    assert!(matches!(&missing, ClientError::Problem(problem) if problem.status == 404), "{missing}");
}

#[tokio::test]
async fn fixed_hyperparameters_are_not_searched() {
    let cluster = cluster(0, 1);
    upload(&cluster.client, "houses", houses()).await;
    let models = vec![space("gradient_boosting", &[], &[("learning_rate", Value::Float(0.1))])];
    cluster
        .client
        .create_study(&edited!(StudyRequest::new("houses", "price"), models = models))
        .await
        .unwrap();
    let models = vec![space("ridge", &[], &[("alpha", Value::Float(0.1))])];
    let (code, _) =
        rejection(&cluster.client, edited!(StudyRequest::new("houses", "price"), models = models)).await;
    assert_eq!(code, "space-empty");
}

#[tokio::test]
async fn every_algorithm_has_a_default_space_or_reports_none() {
    let cluster = cluster(0, 1);
    upload(&cluster.client, "houses", houses()).await;
    upload(&cluster.client, "penguins", penguins()).await;
    let mut without = Vec::new();
    for algorithm in dml::Registry::default().algorithms() {
        let (dataset, target) = match algorithm.tasks.contains(&dml::core::Task::Regression) {
            true => ("houses", "price"),
            false => ("penguins", "species"),
        };
        let models = vec![space(algorithm.name, &[], &[])];
        match cluster.client.create_study(&edited!(StudyRequest::new(dataset, target), models = models)).await
        {
            Ok(study) => assert_eq!(study.kinds, [algorithm.name]),
            Err(ClientError::Problem(problem)) => {
                assert_eq!(problem.code, "space-empty", "{}", problem.detail);
                without.push(algorithm.name);
            }
            Err(error) => panic!("{}: {error}", algorithm.name),
        }
    }
    without.sort_unstable();
    assert_eq!(without, ["linear", "linfa_linear"]);
}
