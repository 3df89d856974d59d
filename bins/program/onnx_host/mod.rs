//! The child process in which a worker runs an imported ONNX model. Only this module uses ONNX Runtime and the
//! image decoders. `dml_net::serving::onnx` is the worker's side.

mod bounds;
mod fields;
mod graph;
mod images;
mod library;
mod process;
mod resample;
mod session;
mod values;

use std::{
    io::{self, BufWriter, Read, Write},
    sync::mpsc,
};

use dml_net::{
    protocol::tensor::Tensor,
    serving::onnx::wire::{self, Failure, Request, Response},
};
use ort::environment::Environment;

use self::session::Model;

/// If a worker started this process as a host, serves that worker and never returns. Call it first in `main`.
pub fn run_if_requested() {
    if std::env::args_os().nth(1).is_none_or(|argument| argument != wire::HOST_ARGUMENT) {
        return;
    }
    let (sender, requests) = mpsc::channel();
    // A separate thread notices that the worker is gone even while a model never returns.
    std::thread::spawn(move || {
        let mut input = io::stdin().lock();
        while read_frame(&mut input).is_ok_and(|request| sender.send(request).is_ok()) {}
        process::exit()
    });
    let mut output = BufWriter::new(io::stdout().lock());
    let mut state = State::New;
    for (request, tensors) in requests {
        let handled = state.handle(request, tensors);
        let (response, tensors) = handled.unwrap_or_else(|failure| (Response::Failed(failure), Vec::new()));
        if write_frame(&mut output, &response, &tensors).is_err() {
            break;
        }
    }
    process::exit()
}

enum State {
    New,
    Started(Environment),
    Loaded(Box<Model>),
}

impl State {
    fn handle(&mut self, request: Request, tensors: Vec<Tensor>) -> Result<(Response, Vec<Tensor>), Failure> {
        match (request, &mut *self, tensors.as_slice()) {
            (Request::Start { runtime, memory }, Self::New, []) => {
                let (environment, library) = library::open(runtime.as_deref()).map_err(Failure::Rejected)?;
                process::confine(memory);
                *self = Self::Started(environment);
                Ok((Response::Started(library), Vec::new()))
            }
            (Request::Load { threads }, Self::Started(environment), [file]) => {
                let (model, description) = Model::load(environment, file.data(), threads)?;
                *self = Self::Loaded(Box::new(model));
                Ok((Response::Loaded(description), Vec::new()))
            }
            (Request::Run { batch_size }, Self::Loaded(model), inputs) => {
                Ok((Response::Outputs, model.run(inputs, batch_size)?))
            }
            (Request::RunImages { pipeline, batch_size }, Self::Loaded(model), files) => {
                let input = images::tensor(&pipeline, files)?;
                Ok((Response::Outputs, model.run(&[input], batch_size)?))
            }
            _ => Err(Failure::Rejected("the request is out of order".into())),
        }
    }
}

fn read_frame(input: &mut impl Read) -> io::Result<(Request, Vec<Tensor>)> {
    let mut prefix = [0; 4];
    input.read_exact(&mut prefix)?;
    let mut read = |length| {
        let mut bytes = vec![0; length];
        input.read_exact(&mut bytes).map(|()| bytes)
    };
    let header = wire::decode_header(&read(wire::header_length(prefix)?)?, usize::MAX)?;
    let mut tensors = Vec::new();
    for tensor in header.tensors {
        let data = read(tensor.bytes)?;
        tensors.push(tensor.with_data(data)?);
    }
    Ok((header.message, tensors))
}

fn write_frame(output: &mut impl Write, response: &Response, tensors: &[Tensor]) -> io::Result<()> {
    output.write_all(&wire::encode_header(response, tensors)?)?;
    for tensor in tensors {
        output.write_all(tensor.data())?;
    }
    output.flush()
}
