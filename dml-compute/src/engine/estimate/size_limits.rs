//! Checks of the algorithms' size limits, for admission control.

use dml_core::{Dataset, Params, StudySpec, TrainingSpec};

use super::smallest;
use crate::{
    algorithm::Encoding,
    engine::{Engine, shape},
    learner::SizeError,
};

impl Engine {
    /// Returns an error if one of the training's models is certain to exceed a size limit of its algorithm.
    pub fn check_training_size(&self, dataset: &Dataset, training: &TrainingSpec) -> Result<(), SizeError> {
        let check = self.size_checker(dataset, training);
        training.models.iter().try_for_each(|model| check(&model.kind, &model.params))
    }

    /// Returns an error if one of the study's algorithms is certain to exceed a size limit throughout its search
    /// space.
    pub fn check_study_size(&self, dataset: &Dataset, study: &StudySpec) -> Result<(), SizeError> {
        let check = self.size_checker(dataset, &study.training);
        let shape = shape(dataset, &study.training.problem);
        study.spaces.iter().try_for_each(|space| {
            let mut error = None;
            let passes =
                |params: &Params| f64::from(check(&space.kind, params).map_err(|e| error = Some(e)).is_ok());
            let best = self.maximize(space, study.training.problem.task, &shape, passes);
            error.filter(|_| best == 0.0).map_or(Ok(()), Err)
        })
    }

    /// Returns a function that checks an algorithm and its hyperparameters against the smallest training set.
    fn size_checker<'a>(
        &'a self,
        dataset: &'a Dataset,
        training: &'a TrainingSpec,
    ) -> impl Fn(&str, &Params) -> Result<(), SizeError> {
        let sizes =
            [Encoding::Dense, Encoding::Codes].map(|code| smallest::training_size(dataset, training, code));
        move |kind, params| {
            let Ok(learner) = self.registry.get(kind) else { return Ok(()) };
            learner.check_size(params, &sizes[usize::from(learner.kind().encoding == Encoding::Codes)])
        }
    }
}
