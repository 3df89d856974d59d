//! Creation of trainings, studies and predictions together with their requirements.

use dml_compute::Model;
use dml_core::{
    Body, Effort, JobRequirements, JobSpec, Parent, Requirements, Work,
    node::{Authority, Response},
    record::Annotation,
    resources::{ALGORITHM_LABEL, algorithm_label},
    retention::Marks,
};
use dml_net_client::link::LinkError;
use dml_net_protocol::compile_once;
use dml_net_transport::memory::Reservation;

use crate::{Capacity, WorkerState, compute::UnitError};

#[compile_once]
impl WorkerState {
    /// Returns the requirements of a resource's jobs on a worker with `threads` threads.
    pub async fn estimate(
        &self,
        body: &Body,
        declared: Requirements,
        threads: u32,
    ) -> Result<JobRequirements, LinkError> {
        self.estimate_with(body, declared, threads, false).await
    }

    /// Like [`Self::estimate`]. If it `spills`, boosting keeps its rows on disk.
    pub(super) async fn estimate_with(
        &self,
        body: &Body,
        declared: Requirements,
        threads: u32,
        spills: bool,
    ) -> Result<JobRequirements, LinkError> {
        let mut requirements = JobRequirements::new(declared);
        let dataset = match (Parent::of(body), body.as_job()) {
            (Some(parent), _) => self.dataset(parent.dataset()).await?,
            (None, Some(job)) => self.dataset(job.spec.work.dataset()).await?,
            (None, None) => return Ok(requirements),
        };
        let estimator = self.engine.memory_estimator(&dataset, threads as usize);
        let estimator = if spills { estimator.spilling() } else { estimator };
        if let Some(training) = body.as_training() {
            let spec = &training.spec;
            requirements.set_estimate("prepare", estimator.prepare(spec));
            let recipe = spec.recipe();
            requirements.set_estimate("survey", estimator.survey(spec, &recipe));
            requirements.set_estimate("sample", estimator.sample(spec));
            if recipe.effort != Effort::Fast {
                requirements.set_estimate("select", estimator.select(spec));
            }
            let last = spec.splits().len() - 1;
            for index in (0..spec.models.len()).filter(|_| spec.has_final_stage()) {
                requirements.set_estimate(&format!("fit/{index}/{last}"), estimator.finish(spec, index));
            }
            for (index, model) in spec.models[..spec.candidate_count()].iter().enumerate() {
                requirements.set_estimate(&format!("fit/{index}"), estimator.fit(spec, model));
                requirements.set_estimate(&format!("evaluate/{index}"), estimator.evaluate(spec, model));
            }
        } else if let Some(study) = body.as_study() {
            requirements.set_estimate("prepare", estimator.prepare_study(&study.spec));
            requirements.set_estimate("survey", estimator.survey(&study.spec.training, &study.spec.recipe()));
            requirements.set_estimate("search", estimator.search(&study.spec));
        } else if let Some(JobSpec { role, work: Work::Predict { model, .. }, .. }) =
            body.as_job().map(|job| &job.spec)
        {
            let file = self.blob(*model).await?;
            // The estimator parses the file and the members of an ensemble.
            Reservation::of_request().grow_toward(3 * file.len() as u64).await?;
            requirements.set_estimate(role, estimator.predict(&file));
        }
        Ok(requirements)
    }

    /// Returns those of this worker's labels that stand for a custom algorithm of the resource. Its jobs must require them,
    /// because they would fail on a worker without the algorithm.
    pub async fn algorithm_labels(&self, body: &Body) -> Result<Vec<String>, LinkError> {
        let offered = self.slots.resources().labels;
        // Most workers have no custom algorithm, and need not parse a model file.
        if !offered.iter().any(|label| label.starts_with(ALGORITHM_LABEL)) {
            return Ok(Vec::new());
        }
        let mut algorithms = Vec::new();
        if let Some(training) = body.as_training() {
            algorithms.extend(training.spec.models.iter().map(|model| model.kind.clone()));
        } else if let Some(study) = body.as_study() {
            algorithms.extend(study.spec.spaces.iter().map(|space| space.kind.clone()));
        } else if let Some(Work::Predict { model, .. }) = body.as_job().map(|job| &job.spec.work) {
            let file = self.blob(*model).await?;
            Reservation::of_request().grow_toward(3 * file.len() as u64).await?;
            // A damaged file fails the job, on any worker.
            if let Ok(model) = Model::from_bytes(&file) {
                algorithms
                    .extend(model.member_params().into_iter().flatten().map(|(algorithm, _)| algorithm));
                algorithms.push(model.kind);
            }
        }
        let labels = algorithms.iter().map(|algorithm| algorithm_label(algorithm));
        Ok(labels.filter(|label| offered.contains(label)).collect())
    }

    /// Creates a resource, or adds the name to an existing one and replaces its requirements.
    pub async fn create(
        &self,
        body: Body,
        owner: Option<&str>,
        marks: Marks,
        name: Option<String>,
        requirements: &JobRequirements,
    ) -> Result<Response, LinkError> {
        if let Some(dataset) =
            Parent::of(&body).map(Parent::dataset).or(body.as_job().map(|job| job.spec.work.dataset()))
        {
            // Otherwise a cluster in which no worker can read the dataset would retry its jobs forever.
            self.link.check_readable(dataset).await?;
        }
        // The only job without a parent is a prediction, whose results may need a prefix in the bucket.
        let upload =
            if body.as_job().is_some() { self.link.begin_upload().await? } else { self.link.local_upload() };
        let upload = upload.owned_by(owner).marked(marks);
        let annotate = || upload.annotate(body.clone(), Annotation::requirements(requirements));
        let is_default = *requirements == JobRequirements::default();
        // The requirements go first, because the jobs start as soon as the resource exists.
        if !is_default && let refused @ Response::Refused(_) = annotate().await? {
            return Ok(refused);
        }
        let created = upload.create(body.clone(), name).await?;
        if is_default
            && let Response::Created { id, new: false, .. } = created
            && let Some(record) = self.link.record(id).await?
            && record.names.metadata().requirements() != *requirements
        {
            return annotate().await;
        }
        Ok(created)
    }

    /// Creates the resources that a job's `result` describes. They get the name, the owner, the readers and the
    /// declared requirements of the job's parent.
    ///
    /// This runs before the job is reported as finished, so a finished job always has its children. If this worker
    /// fails in between, the next one creates identical ones.
    pub(super) async fn create_children(&self, job: &JobSpec, result: &[u8]) -> Result<(), UnitError> {
        let dataset = self.dataset(job.work.dataset()).await?;
        let children = self.engine.children(job, &dataset, result)?;
        let Some(parent_id) = job.parent.filter(|_| !children.is_empty()) else { return Ok(()) };
        let record = self.link.record(parent_id).await?.ok_or(UnitError::Cancelled)?;
        let parent = record.body.as_ref().and_then(Parent::of).ok_or(UnitError::Cancelled)?;
        let declared = record.names.metadata().requirements().declared;
        for child in children {
            let child = parent.spawn(child).ok_or(UnitError::Cancelled)?;
            let own = self.slots.resources();
            let mut requirements = self.estimate(&child, declared.clone(), own.threads).await?;
            if requirements.peak_memory() > own.memory {
                // The db nodes may not list this worker's resources yet after a failover.
                let alone = Capacity {
                    worker: self.options.name.clone(),
                    memory: own.memory,
                    threads: own.threads,
                    disk: own.disk.unwrap_or(0),
                };
                let capacity = Capacity::of(&self.active_workers().await?, &declared).unwrap_or(alone);
                (requirements, _) = self.estimate_within(&child, declared.clone(), &capacity).await?;
            }
            let name = record.names.latest().map(String::from);
            let id = child.id_for(record.owner());
            let marks = Marks::created_by_study(parent_id, &record.names);
            accepted(self.create(child, record.owner(), marks, name, &requirements).await?)?;
            for reader in record.names.metadata().readers().map(String::from).collect::<Vec<_>>() {
                accepted(
                    self.link.annotate(id, Annotation::share(&reader, true), Authority::Cluster).await?,
                )?;
            }
        }
        Ok(())
    }
}

fn accepted(response: Response) -> Result<(), UnitError> {
    if let Response::Refused(refusal) = response {
        Err(UnitError::Transient(refusal.to_string()))
    } else {
        Ok(())
    }
}
