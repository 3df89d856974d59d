//! The algorithms and steps that a [`Program`](crate::Program) gives to its workers.

use dml_compute::Registry;
use dml_core::resources::{MAX_LABELS, algorithm_label};
use dml_net::{worker::Resources, workflows::WorkflowOptions};

#[derive(Default)]
pub(crate) struct Additions {
    pub(crate) registry: Registry,
    /// Only its custom steps are used.
    pub(crate) workflows: WorkflowOptions,
}

impl Additions {
    /// Adds the custom steps to a worker's resources, and a label for each custom algorithm.
    pub(crate) fn offer(&self, mut resources: Resources) -> Result<Resources, String> {
        resources.workflows.custom.clone_from(&self.workflows.custom);
        let built_in = Registry::default();
        let names = self.registry.algorithms().into_iter().map(|algorithm| algorithm.name);
        resources.labels.extend(names.filter(|name| built_in.get(name).is_err()).map(algorithm_label));
        match resources.labels.len() {
            count if count > MAX_LABELS => Err(format!(
                "a worker can have at most {MAX_LABELS} labels and custom algorithms, not {count}"
            )),
            _ => Ok(resources),
        }
    }
}

#[cfg(test)]
mod tests {
    use dml_net::workflows::{Step, StepContext, StepError};

    use super::*;

    struct Nothing;

    #[async_trait::async_trait]
    impl Step for Nothing {
        const NAME: &'static str = "nothing";
        type Arguments = ();
        type Outputs = ();

        async fn run(&self, (): (), _: &StepContext) -> Result<(), StepError> {
            Ok(())
        }
    }

    #[test]
    fn a_worker_gets_the_steps_and_no_label_for_a_built_in_algorithm() {
        let mut additions = Additions::default();
        additions.workflows.add_step(Nothing);
        let mut resources = Resources::default();
        resources.labels.insert("ssd".into());
        resources.workflows.slots = Some(3);
        let offered = additions.offer(resources).unwrap();
        assert_eq!(Vec::from_iter(offered.labels), ["ssd"]);
        assert_eq!(Vec::from_iter(offered.workflows.custom.into_keys()), ["nothing"]);
        assert_eq!(offered.workflows.slots, Some(3));
    }
}
