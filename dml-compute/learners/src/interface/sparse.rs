//! A matrix that stores only its values other than zero.

use crate::WorkError;

/// A matrix in compressed sparse row (CSR) format. An absent entry is zero, and a missing value is a stored NaN.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq)]
pub struct SparseMatrix {
    width: usize,
    /// The index of each row's first entry, followed by the number of entries.
    starts: Vec<u32>,
    columns: Vec<u32>,
    values: Vec<f64>,
}

impl SparseMatrix {
    /// Creates a matrix. The columns of each row must be ascending, and no value may be zero or infinite.
    pub fn new(
        width: usize,
        starts: Vec<u32>,
        columns: Vec<u32>,
        values: Vec<f64>,
    ) -> Result<Self, WorkError> {
        let matrix = Self { width, starts, columns, values };
        let has_valid_columns = |row: usize| {
            let (columns, _) = matrix.row(row);
            columns.is_sorted_by(|a, b| a < b) && columns.last().is_none_or(|last| (*last as usize) < width)
        };
        let is_valid = matrix.starts.first() == Some(&0)
            && matrix.starts.is_sorted()
            && matrix.starts[matrix.rows()] as usize == matrix.columns.len()
            && matrix.columns.len() == matrix.values.len()
            && (0..matrix.rows()).all(has_valid_columns)
            && matrix.values.iter().all(|value| *value != 0.0 && !value.is_infinite());
        let why = "the sparse matrix has invalid indices, or stores a zero or an infinity";
        if is_valid { Ok(matrix) } else { Err(WorkError::Input(why.into())) }
    }

    /// Returns the number of rows.
    pub fn rows(&self) -> usize {
        self.starts.len() - 1
    }

    /// Returns the number of columns.
    pub fn width(&self) -> usize {
        self.width
    }

    /// Returns the columns and the values of a row's entries.
    pub fn row(&self, row: usize) -> (&[u32], &[f64]) {
        let entries = self.starts[row] as usize..self.starts[row + 1] as usize;
        (&self.columns[entries.clone()], &self.values[entries])
    }

    /// Returns the column and the value of each of a row's entries.
    pub fn entries(&self, row: usize) -> impl Iterator<Item = (usize, f64)> {
        let (columns, values) = self.row(row);
        columns.iter().zip(values).map(|(column, value)| (*column as usize, *value))
    }

    /// Returns the matrix of the columns that are kept.
    pub fn select_columns(&self, is_kept: &[bool]) -> Self {
        let mut positions = Vec::with_capacity(is_kept.len());
        let mut width = 0;
        for is_kept in is_kept {
            positions.push(width as u32);
            width += usize::from(*is_kept);
        }
        let mut selected = Self { width, starts: vec![0], columns: Vec::new(), values: Vec::new() };
        for row in 0..self.rows() {
            for (column, value) in self.entries(row).filter(|(column, _)| is_kept[*column]) {
                selected.columns.push(positions[column]);
                selected.values.push(value);
            }
            selected.starts.push(selected.columns.len() as u32);
        }
        selected
    }

    /// Returns the transpose of the matrix that has only these rows.
    pub fn transposed(&self, rows: &[usize]) -> Self {
        let mut starts = vec![0_u32; self.width + 1];
        for row in rows {
            self.entries(*row).for_each(|(column, _)| starts[column + 1] += 1);
        }
        for column in 0..self.width {
            starts[column + 1] += starts[column];
        }
        let mut next = starts.clone();
        let mut columns = vec![0; starts[self.width] as usize];
        let mut values = vec![0.0; columns.len()];
        for (position, row) in (0..).zip(rows) {
            for (column, value) in self.entries(*row) {
                columns[next[column] as usize] = position;
                values[next[column] as usize] = value;
                next[column] += 1;
            }
        }
        Self { width: rows.len(), starts, columns, values }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selecting_and_transposing_keep_the_entries() {
        let matrix =
            SparseMatrix::new(3, vec![0, 2, 2, 4], vec![0, 2, 1, 2], vec![1.0, 2.0, 3.0, 4.0]).unwrap();
        let selected = SparseMatrix::new(2, vec![0, 2, 2, 3], vec![0, 1, 1], vec![1.0, 2.0, 4.0]);
        assert_eq!(matrix.select_columns(&[true, false, true]), selected.unwrap());
        let transposed = SparseMatrix::new(2, vec![0, 1, 2, 4], vec![0, 1, 0, 1], vec![1.0, 3.0, 2.0, 4.0]);
        assert_eq!(matrix.transposed(&[0, 2]), transposed.unwrap());
    }

    #[test]
    fn an_invalid_matrix_is_refused() {
        let cases = [
            (vec![], vec![], vec![]),
            (vec![0, 2], vec![0], vec![1.0]),
            (vec![0, 2, 1], vec![0], vec![1.0]),
            (vec![0, 1], vec![3], vec![1.0]),
            (vec![0, 2], vec![1, 1], vec![1.0, 1.0]),
            (vec![0, 1], vec![0], vec![]),
            (vec![0, 1], vec![0], vec![-0.0]),
            (vec![0, 1], vec![0], vec![f64::INFINITY]),
        ];
        for (starts, columns, values) in cases {
            assert!(SparseMatrix::new(3, starts, columns, values).is_err());
        }
    }
}
