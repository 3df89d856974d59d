//! A model in ONNX Runtime.

use dml_net::{
    protocol::tensor::Tensor,
    serving::onnx::{
        batch::{self, Concatenation},
        wire::{Failure, MAX_OUTPUT_BYTES, ModelDescription},
    },
};
use ort::{environment::Environment, session::Session};

use super::{graph, values};

/// Maximum length of the part of an error message that comes from ONNX Runtime, which can quote a whole graph.
const MAX_MESSAGE_CHARS: usize = 600;

/// The texts by which ONNX Runtime reports a failed allocation. It has no error code for that.
const OUT_OF_MEMORY_MESSAGES: [&str; 3] = ["Failed to allocate memory", "bad_alloc", "bad allocation"];

pub(super) struct Model {
    session: Session,
}

impl Model {
    pub(super) fn load(
        environment: &Environment,
        file: &[u8],
        threads: usize,
    ) -> Result<(Self, ModelDescription), Failure> {
        let prepared = graph::prepare(file).map_err(|error| Failure::Rejected(error.to_string()))?;
        if prepared.has_external_data {
            return Err(Failure::Rejected(
                "the ONNX model keeps its weights in other files: save it as one, with `onnx.save(onnx.load(FILE), NEW_FILE)`".into(),
            ));
        }
        let session = create_session(environment, &prepared.bytes, threads)
            .map_err(|error| failure("ONNX Runtime cannot load the model", &error))?;
        let description = ModelDescription {
            inputs: session.inputs().iter().map(values::spec).collect::<Result<_, _>>()?,
            outputs: session.outputs().iter().map(values::spec).collect::<Result<_, _>>()?,
            classes: prepared.classes,
            probabilities: prepared.probabilities,
            metadata: prepared.metadata,
        };
        Ok((Self { session }, description))
    }

    /// Runs the model once or, with a `batch_size`, on that many rows at a time.
    pub(super) fn run(
        &mut self,
        inputs: &[Tensor],
        batch_size: Option<usize>,
    ) -> Result<Vec<Tensor>, Failure> {
        let rows = inputs.first().and_then(|input| input.shape().first().copied());
        let Some((batch_size, rows)) = batch_size.zip(rows) else { return self.run_once(inputs) };
        let batches = inputs.iter().map(|input| batch::split(input, rows, batch_size));
        let mut batches: Vec<_> = batches.collect::<Result<_, _>>().map_err(Failure::Rejected)?;
        let mut outputs = Concatenation::default();
        for start in (0..rows).step_by(batch_size) {
            let inputs: Result<Vec<_>, _> = batches.iter_mut().filter_map(Iterator::next).collect();
            let part = self.run_once(&inputs.map_err(Failure::Rejected)?)?;
            outputs.push(&part, batch_size, batch_size.min(rows - start)).map_err(Failure::Rejected)?;
        }
        outputs.finish().map_err(Failure::Rejected)
    }

    fn run_once(&mut self, inputs: &[Tensor]) -> Result<Vec<Tensor>, Failure> {
        let rejected = |error| failure("the model rejected the input", &error);
        let inputs = inputs.iter().map(|input| Ok((input.name(), values::to_value(input)?)));
        let inputs: Vec<_> = inputs.collect::<ort::Result<_>>().map_err(rejected)?;
        let outputs = self.session.run(inputs).map_err(rejected)?;
        let mut tensors = Vec::new();
        let mut free_bytes = MAX_OUTPUT_BYTES;
        for (name, value) in outputs.iter() {
            let tensor = values::to_tensor(name, &value, free_bytes)
                .map_err(|error| failure("cannot return the model's output", &error))?;
            free_bytes -= tensor.data().len();
            tensors.push(tensor);
        }
        Ok(tensors)
    }
}

fn create_session(environment: &Environment, file: &[u8], threads: usize) -> ort::Result<Session> {
    // Threads that spin between runs would take the cores from other models and from trainings.
    Session::builder(environment)?
        .with_intra_threads(threads)?
        .with_intra_op_spinning(false)?
        .commit_from_memory(file)
}

fn failure(context: &str, error: &ort::Error) -> Failure {
    let message = error.message();
    if OUT_OF_MEMORY_MESSAGES.iter().any(|text| message.contains(text)) {
        return Failure::OutOfMemory;
    }
    let one_line = message.trim().chars().map(|c| if c.is_control() { ' ' } else { c });
    Failure::Rejected(format!("{context}: {}", one_line.take(MAX_MESSAGE_CHARS).collect::<String>()))
}
