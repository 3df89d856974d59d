//! The `tune` step.

use async_trait::async_trait;
use dml_core::{RecordKind, Strategy, Task, training::State};
use dml_net_protocol::{
    format::counted,
    view::{NewRequirements, NewSpace, NewValidation, StudyRequest, StudyView, TrainingView},
};
use schemars::JsonSchema;
use serde::Deserialize;

use super::train::{self, Features, TrainOutputs, TrainingData};
use crate::{Step, StepContext, StepError};

/// Searches for hyperparameters and returns the best model.
pub(crate) struct Tune;

dml_compute::with_recipe_fields! {
    /// Searches for the best hyperparameters, and trains a model with them.
    #[derive(Deserialize, JsonSchema)]
    #[serde(deny_unknown_fields)]
    pub(crate) struct TuneArguments {
        /// The dataset ID or name, or a versioned file as `file:NAME[@VERSION]`.
        dataset: String,
        /// The target column.
        target: String,
        /// The algorithms and their search spaces. Defaults to gradient boosting.
        #[serde(default)]
        models: Vec<NewSpace>,
        /// The search strategy. Defaults to `tpe`.
        strategy: Option<Strategy>,
        /// The number of trials. Defaults to 50, or to all combinations for `grid`.
        trials: Option<u32>,
        /// For `tpe`, the number of trials that can run at once. Defaults to 12.
        batch: Option<u32>,
        /// For `halving`, the reduction factor. Defaults to 4.
        reduction: Option<u32>,
        /// The number of top trials to train and keep as models. Defaults to 1.
        keep: Option<u32>,
        /// The metric that ranks the trials. Defaults to log loss or RMSE.
        metric: Option<String>,
        /// A feature set or a list of columns. Defaults to all columns except the target, `group` and `weight`.
        features: Option<Features>,
        /// The column whose equal values stay on one side of the train/test split.
        group: Option<String>,
        /// The validation method. Defaults to a 20% holdout, or to cross-validation for a small table.
        validation: Option<NewValidation>,
        /// Regression or classification. Inferred from the target by default.
        task: Option<Task>,
    } .. {
        /// The random seed. Defaults to 0.
        seed: Option<u64>,
        /// The name of the study and of its training. Defaults to `WORKFLOW.STEP`.
        name: Option<String>,
        /// The study's priority among trainings and studies. Defaults to 0.
        priority: Option<i32>,
        /// The resources that each trial needs.
        #[serde(default)]
        requires: NewRequirements,
        /// Has no effect. A stored definition may have it, and must keep running.
        #[schemars(skip)]
        recipe: Option<u32>,
    }
}

#[async_trait]
impl Step for Tune {
    const NAME: &'static str = "tune";
    type Arguments = TuneArguments;
    type Outputs = TrainOutputs;

    async fn run(&self, arguments: TuneArguments, context: &StepContext) -> Result<TrainOutputs, StepError> {
        train::warn_of_recipe(context, arguments.recipe);
        let mut options = arguments.fit_options();
        let data = TrainingData::prepare(context, arguments.dataset, arguments.features).await?;
        options.features = data.columns;
        options.requires = arguments.requires;
        let mut request = StudyRequest::new(data.dataset, arguments.target);
        request.models = arguments.models;
        request.strategy = arguments.strategy;
        request.trials = arguments.trials;
        request.batch = arguments.batch;
        request.reduction = arguments.reduction;
        request.keep = arguments.keep;
        request.name = Some(arguments.name.unwrap_or_else(|| context.default_name()));
        request.options = options;
        let study = submit(context, &request).await?;
        let mut training = finish(context, &study).await?;
        // The training is a resource of its own, which submitting the study again does not resume.
        if matches!(training.state, State::Cancelled | State::Failed) {
            let mut repeated = training.to_request(training.dataset.to_string());
            repeated.options.requires = request.options.requires;
            training = train::submit(context, &repeated).await?;
        }
        train::finish(context, &training, data.feature_set).await
    }
}

/// Starts a study, or joins or resumes an identical one.
async fn submit(context: &StepContext, request: &StudyRequest) -> Result<StudyView, StepError> {
    let client = context.client();
    let study = client.create_study(request).await?;
    if !matches!(study.state, State::Succeeded | State::Failed) || study.training.is_some() {
        return Ok(study);
    }
    context.log(format!("the study {} has ended without a model: starting it over", study.id));
    client.delete(RecordKind::Study, &study.id.to_string()).await?;
    Ok(client.create_study(request).await?)
}

/// Waits for a study without holding a slot, and returns the training of its best trials.
async fn finish(context: &StepContext, study: &StudyView) -> Result<TrainingView, StepError> {
    let id = study.id.to_string();
    context.log(format!("study {id}: {}", counted(study.trials.into(), "trial")));
    let client = context.client().clone();
    let cancelled = id.clone();
    context.on_cancel(async move { drop(client.cancel_study(&cancelled).await) });
    context.release_slot();
    let show = |study: &StudyView| context.progress(format!("{} of {} trials", study.done, study.trials));
    let study = context.client().watch_study(&id, show).await?;
    if study.state == State::Cancelled {
        return Err(StepError::new(format!("the study {id} was cancelled: a retry resumes it")));
    }
    let Some(training) = study.training else {
        let reason = study.error.or_else(|| study.leaders.into_iter().find_map(|trial| trial.error));
        let reason = reason.unwrap_or_else(|| format!("see `dml study show {id}`"));
        return Err(StepError::new(format!("the study has no model: {reason}")));
    };
    Ok(context.client().get_training(&training.to_string()).await?)
}
