//! Calls a model's hosts. A call of Python costs far more than a row, so the small requests that wait for a host share one.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, OnceLock},
};

use arrow_array::RecordBatch;
use axum::body::Bytes;
use dml_compute::table;
use dml_net_protocol::{problem::Problem, tensor::Tensor};
use tokio::sync::oneshot;

use super::PythonOutput;
use crate::serving::{
    hosts::pool::{Pool, inference_failed},
    onnx::wire::{self, Request},
};

/// The most rows of a request that shares a call, and the most requests in one call.
const MAX_SHARING_ROWS: usize = 32;
const MAX_SHARING_REQUESTS: usize = 256;

const RUN: Request = Request::Run { batch_size: None };

struct WaitingRequest {
    rows: RecordBatch,
    response: oneshot::Sender<Result<RecordBatch, Problem>>,
}

pub(super) struct Calls {
    pub(super) pool: Arc<Pool>,
    /// Set if the model's example has shown that a row's prediction does not depend on the other rows.
    is_row_wise: bool,
    waiting: Mutex<VecDeque<WaitingRequest>>,
    /// The form of the first predictions.
    pub(super) output: OnceLock<PythonOutput>,
}

impl Calls {
    pub(super) fn new(pool: Arc<Pool>, is_row_wise: bool) -> Arc<Self> {
        Arc::new(Self { pool, is_row_wise, waiting: Mutex::default(), output: OnceLock::new() })
    }

    /// Predicts image files or, given none, the model's example.
    pub(super) async fn predict_files(&self, files: Vec<Bytes>) -> Result<RecordBatch, Problem> {
        let rows = Some(files.len()).filter(|rows| *rows > 0);
        self.decode(&self.pool.run(RUN, files.into_iter().map(wire::file).collect()).await?, rows)
    }

    pub(super) async fn predict_rows(self: &Arc<Self>, rows: RecordBatch) -> Result<RecordBatch, Problem> {
        if !self.is_row_wise || rows.num_rows() > MAX_SHARING_ROWS {
            return self.decode(&self.pool.run(RUN, encode(&rows)).await?, Some(rows.num_rows()));
        }
        let (response, receiver) = oneshot::channel();
        self.waiting.lock().expect("lock poisoned").push_back(WaitingRequest { rows, response });
        // Each request adds a task, and each task answers at least one request if any waits. None is thus left behind.
        tokio::spawn(self.clone().answer_waiting());
        receiver.await.map_err(|_| Problem::internal("the call of a Python model panicked"))?
    }

    async fn answer_waiting(self: Arc<Self>) {
        let permit = self.pool.acquire().await;
        let requests = self.take_waiting(if permit.is_ok() { MAX_SHARING_REQUESTS } else { 1 });
        let Some(first) = requests.first() else { return };
        let predicted = match &permit {
            Ok(_) => match arrow_select::concat::concat_batches(
                first.rows.schema_ref(),
                requests.iter().map(|each| &each.rows),
            ) {
                Ok(rows) => self.call(&rows).await,
                Err(error) => Err(Problem::internal(error.to_string())),
            },
            Err(problem) => Err(problem.clone()),
        };
        let is_shared = requests.len() > 1;
        let mut offset = 0;
        for WaitingRequest { rows, response } in requests {
            let own = match &predicted {
                Ok(all) => Ok(all.slice(offset, rows.num_rows())),
                Err(_) if is_shared && response.is_closed() => continue,
                // One request must not fail another, or see its values in a traceback.
                Err(_) if is_shared => self.call(&rows).await,
                Err(problem) => Err(problem.clone()),
            };
            offset += rows.num_rows();
            // The client may have given up.
            let _ = response.send(own);
        }
    }

    /// Removes the first requests that have the same columns.
    fn take_waiting(&self, limit: usize) -> Vec<WaitingRequest> {
        let mut waiting = self.waiting.lock().expect("lock poisoned");
        let schema = waiting.front().map(|first| first.rows.schema());
        let count = waiting.iter().take(limit).take_while(|each| Some(each.rows.schema()) == schema).count();
        waiting.drain(..count).collect()
    }

    async fn call(&self, rows: &RecordBatch) -> Result<RecordBatch, Problem> {
        self.decode(&self.pool.run_on_host(&RUN, &encode(rows)).await?, Some(rows.num_rows()))
    }

    /// Decodes a host's predictions for this many rows, and gives them the types of the first ones, from whichever host.
    fn decode(&self, files: &[Tensor], rows: Option<usize>) -> Result<RecordBatch, Problem> {
        let invalid =
            |why: &dyn std::fmt::Display| inference_failed(format!("the model's output is invalid: {why}"));
        let [predictions, form] = files else { return Err(invalid(&"it is incomplete")) };
        let predictions =
            table::decode_shared(predictions.data().clone()).map_err(|error| invalid(&error))?;
        let form = serde_json::from_slice(form.data()).map_err(|error| invalid(&error))?;
        let output = PythonOutput::new(form, predictions.schema())
            .ok_or_else(|| invalid(&"it does not match its form"))?;
        if rows.is_some_and(|rows| rows != predictions.num_rows()) {
            return Err(invalid(&"it has another number of rows"));
        }
        self.output.get_or_init(|| output.clone()).conform(&output, &predictions).map_err(inference_failed)
    }
}

fn encode(rows: &RecordBatch) -> Vec<Tensor> {
    vec![wire::file(table::encode(rows).into())]
}
