//! Converts the columns of a table to the input tensors of a model.

use arrow_array::{
    Array, ArrayRef, Float64Array, RecordBatch,
    cast::AsArray,
    types::{Date32Type, Float64Type, Int64Type, TimestampMillisecondType},
};
use dml_compute::table::{Limits, cast, find_columns};
use dml_core::{ColumnType, ErrorCode};
use dml_net_protocol::{
    format::counted,
    problem::Problem,
    tensor::{ElementType, Tensor, TensorSpec},
};

/// The number of rows that are transposed at a time, so that the written part of the tensor stays in the cache.
const BLOCK_ROWS: usize = 256;

/// The assignment of columns to inputs. Each input takes the next columns, as many as it is wide.
#[derive(Debug)]
pub(super) struct TableInput {
    /// The width of each input. It is `None` only if the model has one input, which takes any number of columns.
    widths: Option<Vec<usize>>,
    /// `None` if the columns are taken by position.
    columns: Option<Vec<(String, ColumnType)>>,
}

impl TableInput {
    /// Returns `None` if tables cannot fill these inputs. `exported` is the schema of a model that DML exported.
    pub(super) fn new(
        inputs: &[TensorSpec],
        declared: Option<&[String]>,
        exported: &[(String, ColumnType)],
    ) -> Result<Option<Self>, String> {
        let widths: Option<Vec<usize>> = inputs.iter().map(width).collect();
        let widths = match (widths, inputs) {
            (Some(widths), _) => Some(widths),
            (None, [only]) if matches!(only.shape[..], [_, -1]) => declared.map(|names| vec![names.len()]),
            (None, _) if declared.is_some() => {
                return Err("`columns` needs inputs of the shape [rows] or [rows, columns]".into());
            }
            (None, _) => return Ok(None),
        };
        let Some(widths) = widths else { return Ok(Some(Self { widths: None, columns: None })) };
        let total = total(&widths);
        let is_one_per_input = total == inputs.len();
        let columns = match declared {
            Some(names) if names.len() != total => {
                let total = counted(total as u64, "column");
                return Err(format!("`columns` has {} names, but the model takes {total}", names.len()));
            }
            Some(names) => Some(typed(names.iter().cloned(), inputs, &widths)),
            None if is_one_per_input && is_exported_schema(inputs, exported) => Some(exported.into()),
            None if is_one_per_input && total > 1 => {
                Some(typed(inputs.iter().map(|input| input.name.clone()), inputs, &widths))
            }
            None => None,
        };
        Ok(Some(Self { widths: Some(widths), columns }))
    }

    pub(super) fn columns(&self) -> Option<&[(String, ColumnType)]> {
        self.columns.as_deref()
    }

    /// Returns `true` if the order of a table's columns matters.
    pub(super) fn is_positional(&self) -> bool {
        self.columns.is_none() && self.widths.as_deref() != Some(&[1])
    }

    /// Returns one tensor for each of `inputs`.
    pub(super) fn tensors(&self, inputs: &[TensorSpec], rows: &RecordBatch) -> Result<Vec<Tensor>, Problem> {
        let all = [rows.num_columns()];
        let widths = self.widths.as_deref().unwrap_or(&all);
        let table = match &self.columns {
            Some(columns) => cast(rows, &by_name(columns, rows)?)?,
            None => cast(rows, &by_position(inputs, widths, rows)?)?,
        };
        let fields = table.schema_ref().fields().iter();
        let mut columns = fields.zip(table.columns()).map(|(field, values)| (field.name().as_str(), values));
        let convert = |(input, width): (&TensorSpec, &usize)| {
            let columns: Vec<_> = columns.by_ref().take(*width).collect();
            tensor(input, &columns, rows.num_rows())
        };
        inputs.iter().zip(widths).map(convert).collect()
    }
}

/// Returns the number of columns that an input takes, if that is fixed.
fn width(input: &TensorSpec) -> Option<usize> {
    match input.shape[..] {
        [_] => Some(1),
        [_, width] if width > 0 => Some(width as usize),
        _ => None,
    }
}

fn total(widths: &[usize]) -> usize {
    widths.iter().copied().fold(0, usize::saturating_add)
}

fn column_type(datatype: ElementType) -> ColumnType {
    use ElementType::*;
    match datatype {
        Bool => ColumnType::Boolean,
        Uint8 | Uint16 | Uint32 | Uint64 | Int8 | Int16 | Int32 | Int64 => ColumnType::Integer,
        Fp32 | Fp64 => ColumnType::Float,
        Bytes => ColumnType::Text,
        _ => unreachable!("every element type is listed"),
    }
}

/// Returns the type of each column that fills these inputs, or nothing if their number is not fixed.
pub(crate) fn column_types(inputs: &[TensorSpec]) -> Vec<ColumnType> {
    let widths: Option<Vec<usize>> = inputs.iter().map(width).collect();
    let widths = widths.filter(|widths| total(widths) <= Limits::default().max_columns).unwrap_or_default();
    typed(std::iter::repeat(String::new()), inputs, &widths).into_iter().map(|(_, r#type)| r#type).collect()
}

/// Pairs each name with the type of the input that its column fills.
fn typed(
    names: impl Iterator<Item = String>,
    inputs: &[TensorSpec],
    widths: &[usize],
) -> Vec<(String, ColumnType)> {
    let types = inputs.iter().zip(widths);
    let types = types.flat_map(|(input, width)| std::iter::repeat_n(column_type(input.datatype), *width));
    names.zip(types).collect()
}

fn is_exported_schema(inputs: &[TensorSpec], schema: &[(String, ColumnType)]) -> bool {
    let matches = |(input, (name, column)): (&TensorSpec, &(String, ColumnType))| {
        let datatype = if *column == ColumnType::Text { ElementType::Bytes } else { ElementType::Fp64 };
        input.name == *name && input.datatype == datatype
    };
    inputs.len() == schema.len() && inputs.iter().zip(schema).all(matches)
}

/// Returns the model's columns as the table spells them. A reader trims names, for example.
fn by_name(
    columns: &[(String, ColumnType)],
    rows: &RecordBatch,
) -> Result<Vec<(String, ColumnType)>, Problem> {
    let (wanted, types): (Vec<String>, Vec<ColumnType>) = columns.iter().cloned().unzip();
    let names: Vec<&str> = rows.schema_ref().fields().iter().map(|field| field.name().as_str()).collect();
    let positions = find_columns(&wanted, &names)?;
    Ok(positions.into_iter().map(|at| names[at].to_owned()).zip(types).collect())
}

fn by_position(
    inputs: &[TensorSpec],
    widths: &[usize],
    rows: &RecordBatch,
) -> Result<Vec<(String, ColumnType)>, Problem> {
    let total = total(widths);
    if total == rows.num_columns() {
        let names = rows.schema_ref().fields().iter().map(|field| field.name().clone());
        return Ok(typed(names, inputs, widths));
    }
    if total == 1 && rows.column_by_name(&inputs[0].name).is_some() {
        return Ok(typed([inputs[0].name.clone()].into_iter(), inputs, widths));
    }
    let detail = format!(
        "the model takes {} by position, but the table has {}: send exactly its features, or register it with their names as `columns`",
        counted(total as u64, "column"),
        rows.num_columns()
    );
    Err(Problem::of(ErrorCode::BadTensor, detail))
}

/// Builds a tensor from one column of any type.
pub(super) fn column_tensor(input: &TensorSpec, values: ArrayRef) -> Result<Tensor, Problem> {
    let table = RecordBatch::try_from_iter([(&input.name, values)]);
    let table = table.map_err(|error| Problem::internal(error.to_string()))?;
    let table = cast(&table, &[(input.name.clone(), column_type(input.datatype))])?;
    tensor(input, &[(&input.name, table.column(0))], table.num_rows())
}

/// Builds a tensor from columns that have been cast for it.
fn tensor(input: &TensorSpec, columns: &[(&str, &ArrayRef)], rows: usize) -> Result<Tensor, Problem> {
    let shape = if input.shape.len() == 1 { vec![rows] } else { vec![rows, columns.len()] };
    let source = Source { columns, rows, datatype: input.datatype };
    let data = match input.datatype {
        ElementType::Bytes => {
            let columns: Vec<_> = columns.iter().map(|(_, values)| values.as_string::<i32>()).collect();
            let row = |row| {
                columns.iter().map(move |column| if column.is_null(row) { "" } else { column.value(row) })
            };
            let strings = Tensor::from_strings(&input.name, shape, (0..rows).flat_map(row));
            return strings.map_err(|error| Problem::internal(error.to_string()));
        }
        ElementType::Bool => source.interleave(
            |values| values.as_boolean().clone(),
            |values, row| values.is_valid(row).then(|| [u8::from(values.value(row))]),
        ),
        ElementType::Fp64 => source.floats(|value| Some(value.to_le_bytes())),
        ElementType::Fp32 => source.floats(|value| {
            let narrow = value as f32;
            (narrow.is_finite() == value.is_finite()).then(|| narrow.to_le_bytes())
        }),
        ElementType::Uint8 => source.integers(u8::to_le_bytes),
        ElementType::Uint16 => source.integers(u16::to_le_bytes),
        ElementType::Uint32 => source.integers(u32::to_le_bytes),
        ElementType::Uint64 => source.integers(u64::to_le_bytes),
        ElementType::Int8 => source.integers(i8::to_le_bytes),
        ElementType::Int16 => source.integers(i16::to_le_bytes),
        ElementType::Int32 => source.integers(i32::to_le_bytes),
        ElementType::Int64 => source.integers(i64::to_le_bytes),
        _ => unreachable!("every element type is listed"),
    };
    Tensor::new(&input.name, input.datatype, shape, data?.into())
        .map_err(|error| Problem::internal(error.to_string()))
}

/// The columns that fill one numeric tensor.
struct Source<'a> {
    columns: &'a [(&'a str, &'a ArrayRef)],
    rows: usize,
    datatype: ElementType,
}

impl Source<'_> {
    /// Missing values become NaN.
    fn floats<const N: usize>(&self, encode: impl Fn(f64) -> Option<[u8; N]>) -> Result<Vec<u8>, Problem> {
        self.interleave(as_floats, |values, row| {
            encode(if values.is_valid(row) { values.value(row) } else { f64::NAN })
        })
    }

    fn integers<T: TryFrom<i64>, const N: usize>(
        &self,
        encode: fn(T) -> [u8; N],
    ) -> Result<Vec<u8>, Problem> {
        self.interleave(
            |values| values.as_primitive::<Int64Type>().clone(),
            |values, row| T::try_from(values.value(row)).ok().filter(|_| values.is_valid(row)).map(encode),
        )
    }

    /// Writes the values in row-major order. `encode` returns `None` for one that the type cannot represent.
    fn interleave<A: Array, const N: usize>(
        &self,
        downcast: impl Fn(&ArrayRef) -> A,
        encode: impl Fn(&A, usize) -> Option<[u8; N]>,
    ) -> Result<Vec<u8>, Problem> {
        let columns: Vec<A> = self.columns.iter().map(|(_, values)| downcast(values)).collect();
        let mut data = vec![[0; N]; self.rows * columns.len()];
        for start in (0..self.rows).step_by(BLOCK_ROWS) {
            for (index, values) in columns.iter().enumerate() {
                for row in start..self.rows.min(start + BLOCK_ROWS) {
                    let value = encode(values, row).ok_or_else(|| self.unrepresentable(index, row))?;
                    data[row * columns.len() + index] = value;
                }
            }
        }
        Ok(data.into_flattened())
    }

    #[cold]
    fn unrepresentable(&self, column: usize, row: usize) -> Problem {
        let (name, values) = self.columns[column];
        let what = if values.is_null(row) { "a missing value" } else { "a value of this size" };
        let row = row as u64 + 1;
        let datatype = self.datatype.name();
        let detail = format!("row {row}, column '{name}': the model's {datatype} input cannot hold {what}");
        Problem::of(ErrorCode::BadTensor, detail).at(Some(row), Some(name))
    }
}

/// Returns a column as numbers. Dates count days, and date-times milliseconds, as in the models that DML exports.
fn as_floats(values: &ArrayRef) -> Float64Array {
    if let Some(integers) = values.as_primitive_opt::<Int64Type>() {
        integers.unary(|value| value as f64)
    } else if let Some(dates) = values.as_primitive_opt::<Date32Type>() {
        dates.unary(f64::from)
    } else if let Some(times) = values.as_primitive_opt::<TimestampMillisecondType>() {
        times.unary(|value| value as f64)
    } else if let Some(booleans) = values.as_boolean_opt() {
        booleans.iter().map(|value| value.map(f64::from)).collect()
    } else {
        values.as_primitive::<Float64Type>().clone()
    }
}
