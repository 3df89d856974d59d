//! Entities as the API shows them.

use dml_net_protocol::tracking::{
    Dataset, DatasetInput, Experiment, LoggedModel, LoggedModelData, LoggedModelInfo, Metric, MetricContext,
    ModelInput, ModelOutput, Number, Pair, Run, RunData, RunInfo, RunInputs, RunOutputs,
};

use super::{
    change::{Kind, Point, UsedDataset},
    state::{Entity, State},
};

pub(super) fn experiment(state: &State, id: &str, entity: &Entity) -> Experiment {
    Experiment {
        experiment_id: id.into(),
        name: entity.name.value.clone(),
        artifact_location: entity.origin().artifacts.clone(),
        lifecycle_stage: state.lifecycle_stage(Kind::Experiment, entity).into(),
        creation_time: entity.origin().time,
        last_update_time: entity.update_time,
        tags: entity.tags(),
    }
}

pub(super) fn run_info(state: &State, id: &str, entity: &Entity) -> RunInfo {
    let origin = entity.origin();
    let status = Some(entity.status.value.as_str()).filter(|status| !status.is_empty());
    RunInfo {
        run_id: id.into(),
        run_uuid: id.into(),
        run_name: entity.name.value.clone(),
        experiment_id: origin.experiment.clone(),
        user_id: origin.user.clone(),
        status: status.unwrap_or("RUNNING").into(),
        start_time: origin.time,
        end_time: entity.end_time.value,
        artifact_uri: origin.artifacts.clone(),
        lifecycle_stage: state.lifecycle_stage(Kind::Run, entity).into(),
    }
}

pub(super) fn run(state: &State, id: &str, entity: &Entity) -> Run {
    let model_inputs = entity.model_inputs.iter().map(|id| ModelInput { model_id: id.clone() });
    let model_outputs =
        entity.model_outputs.iter().map(|(step, id)| ModelOutput { model_id: id.clone(), step: *step });
    Run {
        info: run_info(state, id, entity),
        data: RunData { metrics: metrics(id, entity), params: entity.params(), tags: entity.tags() },
        inputs: RunInputs {
            dataset_inputs: entity.datasets().map(dataset_input).collect(),
            model_inputs: model_inputs.collect(),
        },
        outputs: RunOutputs { model_outputs: model_outputs.collect() },
    }
}

pub(super) fn logged_model(id: &str, entity: &Entity) -> LoggedModel {
    let origin = entity.origin();
    let info = LoggedModelInfo {
        model_id: id.into(),
        experiment_id: origin.experiment.clone(),
        name: entity.name.value.clone(),
        creation_timestamp_ms: origin.time,
        last_updated_timestamp_ms: entity.update_time,
        artifact_uri: origin.artifacts.clone(),
        status: entity.status.value.clone(),
        model_type: origin.model_type.clone(),
        source_run_id: origin.source_run.clone(),
        tags: entity.tags(),
    };
    LoggedModel { info, data: LoggedModelData { params: entity.params(), metrics: metrics(id, entity) } }
}

fn metrics(id: &str, entity: &Entity) -> Vec<Metric> {
    let points = entity.metrics.iter().flat_map(|(key, points)| points.iter().map(move |point| (key, point)));
    points.map(|(key, point)| metric(id, key, point)).collect()
}

/// Describes a point of the run or the logged model `id`.
pub(super) fn metric(id: &str, key: &str, point: &Point) -> Metric {
    let context = point.source.as_ref().map(|source| MetricContext {
        model_id: id.into(),
        run_id: source.run.clone(),
        dataset_name: source.dataset_name.clone(),
        dataset_digest: source.dataset_digest.clone(),
    });
    Metric {
        key: key.into(),
        value: Number(point.value()),
        timestamp: point.time,
        step: point.step,
        context: context.unwrap_or_default(),
    }
}

fn dataset_input(used: &UsedDataset) -> DatasetInput {
    let UsedDataset { name, digest, source_type, source, schema, profile, tags } = used.clone();
    DatasetInput {
        dataset: Dataset { name, digest, source_type, source, schema, profile },
        tags: tags.into_iter().map(|(key, value)| Pair { key, value }).collect(),
    }
}
