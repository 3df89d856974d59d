//! Whatever repeats a result of a retired recipe trains with the current one, and the result itself reads as it did.

use std::{fs, time::Duration};

use dml::{
    Client, ClientError,
    core::{recipe::VERSION, training::State},
    view::{
        DownloadOptions, NewRetraining, NewRun, Note, PredictOptions, RowsToPredict, RunState,
        TrainingRequest, TrainingView,
    },
};
use serde_json::json;
use tempfile::TempDir;

use super::{
    cli::run,
    fixtures::{Release, V0_2, V0_4},
    server::{Server, TIMEOUT},
};
use crate::support::cluster::{DML, program};

/// A release's data directory, served by `dml up`.
struct Fixture {
    client: Client,
    _server: Server,
    _directory: TempDir,
}

impl Fixture {
    fn open(release: &Release, archive: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let server = Server::embedded(&release.unpack(archive, directory.path()));
        Self { client: Client::http(&server.url()).unwrap(), _server: server, _directory: directory }
    }

    async fn assert_succeeds_with_current_recipe(&self, id: &str) -> TrainingView {
        let training = self.client.watch_training(id, |_| ()).await.unwrap();
        assert_eq!((training.state, training.recipe), (State::Succeeded, VERSION), "{training:#?}");
        training
    }
}

fn has_note(notes: &[Note], code: &str) -> bool {
    notes.iter().any(|note| note.code == code)
}

#[tokio::test(flavor = "multi_thread")]
async fn like_and_copied_params_train_with_the_current_recipe() {
    let fixture = Fixture::open(&V0_4, "embedded");
    let client = &fixture.client;
    for (name, recipe) in [("first-recipe", 1), ("second-recipe", 2), ("local", 3), ("default-effort", 4)] {
        let old = client.get_training(name).await.unwrap();
        assert_eq!(old.recipe, recipe);

        let given = TrainingRequest::new(old.dataset.to_string(), "");
        let like = client.request_like(name, &given).await.unwrap().request;
        assert_eq!(like.models.is_empty(), name == "default-effort", "only a portfolio is chosen anew");
        let id = client.create_training(&like).await.unwrap().id;
        let new = fixture.assert_succeeds_with_current_recipe(&id.to_string()).await;
        assert_eq!(
            (&new.target, &new.features, &new.weight, &new.threshold, new.ensemble),
            (&old.target, &old.features, &old.weight, &old.threshold, old.ensemble)
        );

        let copied = client.create_training(&old.to_request(old.dataset.to_string())).await.unwrap();
        // The params of recipe 1 do not say where they are from.
        assert_eq!(has_note(&copied.notes, "recipe-ignored"), recipe > 1, "{name}");
        let copied = fixture.assert_succeeds_with_current_recipe(&copied.id.to_string()).await;
        assert_eq!((&copied.weight, &copied.threshold), (&old.weight, &old.threshold));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn like_keeps_the_hyperparameters_of_a_training_that_named_the_usual_algorithms() {
    let fixture = Fixture::open(&V0_2, "embedded");
    let mut requests = V0_2.expected().inputs.requests.iter();
    let (_, _, old) =
        requests.find(|(path, body, _)| path == "/v1/trainings" && body["dataset"] == "counts").unwrap();
    let like = fixture.client.request_like(old, &TrainingRequest::new("counts", "")).await.unwrap().request;
    let boosting = like.models.iter().find(|model| model.kind == "gradient_boosting").unwrap();
    assert_eq!(boosting.params.int("n_estimators"), 8);
}

#[tokio::test(flavor = "multi_thread")]
async fn retraining_gives_a_deployment_the_current_recipe() {
    let fixture = Fixture::open(&V0_4, "level-4");
    let client = &fixture.client;
    let forecaster = serde_json::from_value(json!({"model": "demand@1"})).unwrap();
    client.deploy("demand", &forecaster).await.unwrap();
    assert!(client.deployment("demand", TIMEOUT).await.unwrap().failure.is_none());
    client.retrain("demand", &NewRetraining::default()).await.unwrap();

    // The workflows of both kinds of retraining have this step.
    for (serving, training) in [("eta@2", "delivery"), ("demand@1", "units")] {
        let dataset = client.get_training(training).await.unwrap().dataset;
        let source =
            format!("name = 'again'\n[steps.fit]\ntrain = {{ dataset = '{dataset}', like = '{serving}' }}");
        let started = client.start_run(&NewRun::source(&source)).await.unwrap();
        let run = client.watch_run(&started.summary.id, |_| ()).await.unwrap();
        assert_eq!(run.summary.state, RunState::Succeeded, "{run:#?}");
        let outputs = json!(run.steps["fit"].status.outputs);
        fixture.assert_succeeds_with_current_recipe(outputs["training"].as_str().unwrap()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_model_of_recipe_1_says_how_to_get_explanations() {
    let fixture = Fixture::open(&V0_4, "embedded");
    let rows = serde_json::from_value(V0_4.expected().inputs.rows["shop"].clone()).unwrap();
    let mut options = PredictOptions::default();
    options.explain = true;
    let explained =
        fixture.client.predict_online("first-recipe/decision_tree", &RowsToPredict { rows }, &options).await;
    let Err(ClientError::Problem(problem)) = explained else { panic!("{explained:?}") };
    assert!(problem.code == "not-explainable" && problem.detail.contains("train it again"), "{problem}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_study_of_recipe_2_keeps_its_training_and_a_score_that_is_not_pooled_gets_a_warning() {
    let fixture = Fixture::open(&V0_2, "embedded");
    let client = &fixture.client;
    assert!(client.study("tuned", Duration::ZERO).await.unwrap().training.is_some());
    let options = DownloadOptions::default();
    let (_, notes) =
        client.download_training_predictions("default-effort", "text/csv", &options).await.unwrap();
    assert!(notes.iter().any(|note| note.warning && note.message.contains("mean of the folds")), "{notes:?}");
}

#[test]
fn a_model_without_formats_warns_about_the_options_of_its_training() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    V0_4.unpack("embedded", here);
    for table in ["shop", "shop-new"] {
        fs::write(here.join(format!("{table}.csv")), V0_4.table(table)).unwrap();
    }
    // No value is this marker, so the upload only changes the notes of the training table.
    run(DML, here, "--data embedded dataset add shop.csv --missing -999".split(' '));
    let warns = |options: &[&str]| {
        let predict = "--data embedded predict first-recipe/ridge shop-new.csv".split(' ');
        let output = program(DML).args(predict).args(options).current_dir(here).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).contains("the training file was read with --missing '-999'")
    };
    assert!(warns(&[]) && !warns(&["--missing", "-999"]));
}
