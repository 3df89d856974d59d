//! The columns of a table that has no dense layout: for each feature, the rows outside the bin of zero.

/// Bins in compressed sparse column (CSC) format.
#[derive(Debug)]
pub(crate) struct SparseColumns {
    pub(super) default_bins: Vec<u8>,
    /// The index of each feature's first entry, followed by the number of entries.
    pub(super) starts: Vec<u32>,
    /// The row of each entry, ascending within a feature.
    pub(super) rows: Vec<u32>,
    pub(super) bins: Vec<u8>,
}

impl SparseColumns {
    fn entries(&self, feature: usize) -> (&[u32], &[u8]) {
        let entries = self.starts[feature] as usize..self.starts[feature + 1] as usize;
        (&self.rows[entries.clone()], &self.bins[entries])
    }

    /// Returns the memory usage.
    pub(super) fn bytes(&self) -> usize {
        self.default_bins.len()
            + size_of_val(&self.starts[..])
            + size_of_val(&self.rows[..])
            + self.bins.len()
    }

    /// Returns the bins of ascending `rows`.
    pub(super) fn gather(&self, feature: usize, rows: &[u32]) -> Vec<u8> {
        let mut bins = vec![self.default_bins[feature]; rows.len()];
        self.for_each_entry(feature, rows, |position, bin| bins[position] = bin);
        bins
    }

    /// Does what `partition_rows` does, but visits only the rows that leave the side of the default bin.
    pub(crate) fn partition(
        &self,
        feature: usize,
        goes_left: impl Fn(u8) -> bool,
        rows: &mut [u32],
        buffer: &mut [u32],
    ) -> usize {
        let is_default_left = goes_left(self.default_bins[feature]);
        let mut count = 0;
        self.for_each_entry(feature, rows, |position, bin| {
            buffer[count] = position as u32;
            count += usize::from(goes_left(bin) != is_default_left);
        });
        // Replace each position by its row, and close the gap that the row leaves.
        let moved = &mut buffer[..count];
        for nth in 0..count {
            let position = moved[nth] as usize;
            let end = moved.get(nth + 1).map_or(rows.len(), |next| *next as usize);
            moved[nth] = rows[position];
            rows.copy_within(position + 1..end, position - nth);
        }
        let kept = rows.len() - count;
        if is_default_left {
            rows[kept..].copy_from_slice(moved);
            return kept;
        }
        rows.copy_within(..kept, count);
        rows[..count].copy_from_slice(moved);
        count
    }

    /// Calls `visit` with the position and the bin of each of the ascending `rows` that has an entry.
    fn for_each_entry(&self, feature: usize, rows: &[u32], mut visit: impl FnMut(usize, u8)) {
        let (stored, bins) = self.entries(feature);
        let mut entry = 0;
        let mut position = 0;
        while let (Some(&stored_row), Some(&row)) = (stored.get(entry), rows.get(position)) {
            if stored_row < row {
                entry += count_below(&stored[entry..], row);
            } else if row < stored_row {
                position += count_below(&rows[position..], stored_row);
            } else {
                visit(position, bins[entry]);
                entry += 1;
                position += 1;
            }
        }
    }
}

/// Returns the number of ascending `rows` below `limit`, in a time that is logarithmic in the result (Bentley and Yao
/// 1976, "An almost optimal algorithm for unbounded searching").
fn count_below(rows: &[u32], limit: u32) -> usize {
    let mut end = 1;
    while end < rows.len() && rows[end] < limit {
        end *= 2;
    }
    end / 2 + rows[end / 2..end.min(rows.len())].partition_point(|row| *row < limit)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_sparse_column_acts_as_the_dense_one(
            cells in prop::collection::vec((prop_oneof![4 => Just(2_u8), 1 => 0..5_u8], any::<bool>()), 1..300),
            last_left_bin in 0..5_u8,
        ) {
            let dense: Vec<u8> = cells.iter().map(|(bin, _)| *bin).collect();
            let (rows, bins): (Vec<u32>, Vec<u8>) = (0..).zip(dense.clone()).filter(|(_, bin)| *bin != 2).unzip();
            let columns = SparseColumns { default_bins: vec![2], starts: vec![0, rows.len() as u32], rows, bins };
            let mut node = Vec::from_iter((0..cells.len() as u32).filter(|row| cells[*row as usize].1));

            let expected = Vec::from_iter(node.iter().map(|row| dense[*row as usize]));
            prop_assert_eq!(&columns.gather(0, &node), &expected);

            let (left, right): (Vec<u32>, Vec<u32>) =
                node.iter().partition(|row| dense[**row as usize] <= last_left_bin);
            let mut buffer = vec![0; node.len()];
            prop_assert_eq!(columns.partition(0, |bin| bin <= last_left_bin, &mut node, &mut buffer), left.len());
            prop_assert_eq!(node, [left, right].concat());
        }
    }
}
