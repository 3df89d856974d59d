//! Divides a request's queries between two versions, and puts their predictions back in order.

use arrow_array::BooleanArray;
use arrow_select::{filter::filter_record_batch, interleave::interleave_record_batch};
use dml_core::ErrorCode;
use dml_net_protocol::{problem::Problem, tensor::Tensor};

use super::runtime::{Predictions, Queries};

fn unsplittable() -> Problem {
    let detail = "the sticky column divides this request between two versions whose rows or outputs do not match: send \
                  one request for each of its values";
    Problem::of(ErrorCode::InputsChanged, detail)
}

fn selected<T>(items: Vec<T>, mask: &[bool]) -> Vec<T> {
    items.into_iter().zip(mask).filter_map(|(item, is_selected)| is_selected.then_some(item)).collect()
}

impl Queries {
    /// Returns the queries whose flag is set.
    pub fn select(self, mask: &[bool]) -> Result<Self, Problem> {
        if self.count() != mask.len() {
            return Err(unsplittable());
        }
        match self {
            Self::Rows(rows) => filter_record_batch(&rows, &BooleanArray::from(mask.to_vec()))
                .map(Self::Rows)
                .map_err(|error| Problem::internal(error.to_string())),
            Self::Images(files) => Ok(Self::Images(selected(files, mask))),
            Self::Tensors(tensors) => {
                let select =
                    |tensor: &Tensor| with_rows(tensor, &selected(rows_of(tensor, mask.len())?, mask));
                tensors.iter().map(select).collect::<Result<_, _>>().map(Self::Tensors)
            }
        }
    }
}

impl Predictions {
    /// Takes the next row from `other` where a flag is set, and from `self` elsewhere.
    pub fn interleave(&self, other: &Self, mask: &[bool]) -> Result<Self, Problem> {
        let mut counts = [0_usize; 2];
        let mut order = Vec::with_capacity(mask.len());
        for side in mask.iter().map(|is_other| usize::from(*is_other)) {
            order.push((side, counts[side]));
            counts[side] += 1;
        }
        match (self, other) {
            (Self::Table(a), Self::Table(b))
                if a.schema() == b.schema() && [a.num_rows(), b.num_rows()] == counts =>
            {
                interleave_record_batch(&[a, b], &order)
                    .map(Self::Table)
                    .map_err(|error| Problem::internal(error.to_string()))
            }
            (Self::Tensors(a), Self::Tensors(b)) if a.len() == b.len() => {
                let merge = |(a, b): (&Tensor, &Tensor)| {
                    if (a.name(), a.datatype(), a.shape().get(1..))
                        != (b.name(), b.datatype(), b.shape().get(1..))
                    {
                        return Err(unsplittable());
                    }
                    let sides = [rows_of(a, counts[0])?, rows_of(b, counts[1])?];
                    with_rows(a, &Vec::from_iter(order.iter().map(|(side, row)| sides[*side][*row])))
                };
                a.iter().zip(b).map(merge).collect::<Result<_, _>>().map(Self::Tensors)
            }
            (Self::Table(_) | Self::Tensors(_), _) => Err(unsplittable()),
        }
    }
}

/// Returns the bytes of each row of a tensor, whose first dimension must be `count`.
fn rows_of(tensor: &Tensor, count: usize) -> Result<Vec<&[u8]>, Problem> {
    let width: usize = tensor.shape().strip_prefix(&[count]).ok_or_else(unsplittable)?.iter().product();
    let mut strings = tensor.strings();
    let mut rest: &[u8] = tensor.data();
    let mut rows = Vec::with_capacity(count);
    for _ in 0..count {
        let bytes = match tensor.datatype().size() {
            Some(size) => width * size,
            None => strings.by_ref().take(width).map(|string| size_of::<u32>() + string.len()).sum(),
        };
        let (row, later) = rest.split_at(bytes);
        rows.push(row);
        rest = later;
    }
    Ok(rows)
}

fn with_rows(like: &Tensor, rows: &[&[u8]]) -> Result<Tensor, Problem> {
    let mut shape = like.shape().to_vec();
    shape[0] = rows.len();
    Ok(Tensor::new(like.name(), like.datatype(), shape, rows.concat().into())?)
}

#[cfg(test)]
mod tests {
    use dml_net_protocol::tensor::ElementType;

    use super::*;

    #[test]
    fn tensors_are_divided_by_rows_and_put_back_in_order() {
        let tensors = vec![
            Tensor::from_strings("s", vec![3, 2], ["a", "", "bcd", "e", "fg", "h"]).unwrap(),
            Tensor::new("n", ElementType::Int16, vec![3], vec![1_u8, 0, 2, 0, 3, 0].into()).unwrap(),
        ];
        let select = |mask: [bool; 3]| {
            let Ok(Queries::Tensors(part)) = Queries::Tensors(tensors.clone()).select(&mask) else {
                panic!("no tensors")
            };
            part
        };
        let mask = [false, true, false];
        let middle = select(mask);
        assert_eq!(middle[0], Tensor::from_strings("s", vec![1, 2], ["bcd", "e"]).unwrap());
        let outer = Predictions::Tensors(select([true, false, true]));
        let whole = outer.interleave(&Predictions::Tensors(middle), &mask);
        assert!(matches!(whole, Ok(Predictions::Tensors(whole)) if whole == tensors));
        assert!(outer.interleave(&outer, &mask).is_err());
    }
}
