//! Splits tensors into batches of rows, and joins the outputs of those batches. Not a stable API.

use axum::body::Bytes;
use dml_net_protocol::{
    format::size,
    tensor::{ElementType, Tensor},
};

use super::wire::MAX_OUTPUT_BYTES;

/// Returns the error for outputs that exceed [`MAX_OUTPUT_BYTES`].
pub fn outputs_too_large() -> String {
    format!("the outputs exceed {}: send fewer rows at a time", size(MAX_OUTPUT_BYTES as u64))
}

/// Returns the number of values in each row of `tensor`, or an error unless it has this many rows.
pub(super) fn row_width(tensor: &Tensor, rows: usize) -> Result<usize, String> {
    match tensor.shape() {
        [first, rest @ ..] if *first == rows => Ok(rest.iter().product()),
        // Exporters often squeeze away a batch dimension of 1.
        shape if rows == 1 => Ok(shape.iter().product()),
        shape => Err(format!(
            "tensor '{}' has the shape {shape:?}, which is not one row for each of {rows} queries: send tensors to /v2/models/NAME/infer",
            tensor.name()
        )),
    }
}

/// Returns the data of each of the `rows` rows of `tensor`.
fn row_data(tensor: &Tensor, rows: usize) -> Result<impl Iterator<Item = &[u8]>, String> {
    let width = row_width(tensor, rows)?;
    let mut strings = tensor.strings();
    let mut rest = &tensor.data()[..];
    Ok((0..rows).map(move |_| {
        let bytes = match tensor.datatype().size() {
            Some(size) => size * width,
            None => strings.by_ref().take(width).map(|string| size_of::<u32>() + string.len()).sum(),
        };
        let (row, after) = rest.split_at(bytes);
        rest = after;
        row
    }))
}

/// Splits a tensor of `rows` rows into tensors of exactly `batch_size` rows. The last row is repeated as padding.
pub fn split(
    tensor: &Tensor,
    rows: usize,
    batch_size: usize,
) -> Result<impl Iterator<Item = Result<Tensor, String>>, String> {
    let shape: Vec<usize> = [batch_size].into_iter().chain(tensor.shape().iter().skip(1).copied()).collect();
    let mut rows = row_data(tensor, rows)?;
    Ok(std::iter::from_fn(move || {
        let mut batch: Vec<&[u8]> = rows.by_ref().take(batch_size).collect();
        batch.resize(batch_size, batch.last()?);
        let data = Bytes::from(batch.concat());
        Some(Tensor::new(tensor.name(), tensor.datatype(), shape.clone(), data).map_err(|e| e.to_string()))
    }))
}

/// The outputs of consecutive runs, joined along their first dimension.
#[derive(Debug, Default)]
pub struct Concatenation {
    outputs: Vec<PartialOutput>,
    rows: usize,
    bytes: usize,
}

#[derive(Debug)]
struct PartialOutput {
    name: String,
    datatype: ElementType,
    row_shape: Vec<usize>,
    data: Vec<u8>,
}

impl Concatenation {
    /// Appends the first `kept` rows of the outputs of a run on `rows` rows.
    pub fn push(&mut self, outputs: &[Tensor], rows: usize, kept: usize) -> Result<(), String> {
        for (index, tensor) in outputs.iter().enumerate() {
            let row_shape = tensor.shape().strip_prefix(&[rows]).unwrap_or(tensor.shape());
            if index == self.outputs.len() {
                self.outputs.push(PartialOutput {
                    name: tensor.name().into(),
                    datatype: tensor.datatype(),
                    row_shape: row_shape.into(),
                    data: Vec::new(),
                });
            }
            let output = &mut self.outputs[index];
            if output.row_shape != row_shape {
                return Err(format!(
                    "the shape of output '{}' varies: send one query at a time",
                    output.name
                ));
            }
            for row in row_data(tensor, rows)?.take(kept) {
                self.bytes += row.len();
                if self.bytes > MAX_OUTPUT_BYTES {
                    return Err(outputs_too_large());
                }
                output.data.extend_from_slice(row);
            }
        }
        self.rows += kept;
        Ok(())
    }

    /// Returns the joined outputs.
    pub fn finish(self) -> Result<Vec<Tensor>, String> {
        let finish = |output: PartialOutput| {
            let shape = [&[self.rows], &output.row_shape[..]].concat();
            Tensor::new(output.name, output.datatype, shape, output.data.into()).map_err(|e| e.to_string())
        };
        self.outputs.into_iter().map(finish).collect()
    }
}
