//! Computes the binned columns that splits compare: numeric inputs, one-hot indicators and CTRs.

use std::collections::HashMap;

use multiversion::multiversion;

use super::{
    Result,
    ctr::{self, Table},
    ensure,
    stored::{self, Ctr, Feature},
    trees::{Bin, Split},
};
use crate::{ImportError, Input, InputKind, error::check_limit, model::check_inputs};

/// The maximum number of columns, which bounds a block of rows to 32 MiB.
const MAX_COLUMNS: usize = 1 << 18;

/// Up to this many borders, a vectorized scan is faster than a binary search.
const MAX_SCANNED_BORDERS: usize = 128;

/// The spellings of false and true. CatBoost turns Python's booleans into the first.
const BOOLEANS: [[&str; 2]; 4] = [["0", "1"], ["False", "True"], ["false", "true"], ["FALSE", "TRUE"]];

#[derive(Debug, Default)]
pub(super) struct Features {
    /// The number of inputs.
    pub(super) width: usize,
    /// The splits by their number in the file.
    pub(super) splits: Vec<Split>,
    /// The inputs behind each column.
    pub(super) sources: Vec<Source>,
    /// The borders of each column, in ascending order.
    borders: Vec<Vec<f32>>,
    numeric: Vec<Numeric>,
    one_hot: Vec<(usize, i32)>,
    combinations: Vec<Combination>,
}

#[derive(Debug)]
pub(super) struct Source {
    /// The inputs that share the column's SHAP value.
    pub(super) inputs: Vec<usize>,
    /// The inputs that enter a combination through a split. CatBoost gives them a share of the importance only.
    pub(super) conditions: Vec<usize>,
}

#[derive(Debug, Clone, Copy)]
struct Numeric {
    input: usize,
    /// The infinity that replaces a missing value.
    missing: f32,
}

#[derive(Debug, Clone, Copy)]
enum Element {
    Category(usize),
    Above(Numeric, f32),
    Equals(usize, i32),
}

/// The CTRs that share a table lookup, each with its column.
#[derive(Debug)]
struct Combination {
    elements: Vec<Element>,
    table: Table,
    ctrs: Vec<(usize, Ctr)>,
}

impl Numeric {
    fn new(feature: &Feature) -> Self {
        let is_greatest = feature.has_nans && feature.nan_value_treatment == "AsTrue";
        Self {
            input: feature.flat_feature_index,
            missing: if is_greatest { f32::INFINITY } else { f32::NEG_INFINITY },
        }
    }

    fn value(self, row: &[f64]) -> f32 {
        let value = row[self.input] as f32;
        if value.is_nan() { self.missing } else { value }
    }
}

impl Element {
    fn new(element: stored::Element, features: &stored::Features) -> Option<Self> {
        let input = |index| Some(find(&features.categorical_features, index)?.flat_feature_index);
        Some(match element {
            stored::Element::Category { cat_feature_index } => Self::Category(input(cat_feature_index)?),
            stored::Element::Equals { cat_feature_index, value } => {
                Self::Equals(input(cat_feature_index)?, value)
            }
            stored::Element::Above { float_feature_index, border } => {
                Self::Above(Numeric::new(find(&features.float_features, float_feature_index)?), border)
            }
        })
    }

    fn value(self, row: &[f64]) -> i32 {
        match self {
            Self::Category(input) => row[input] as i32,
            Self::Above(numeric, border) => (numeric.value(row) > border).into(),
            Self::Equals(input, hash) => (row[input] == f64::from(hash)).into(),
        }
    }
}

fn find(features: &[Feature], index: usize) -> Option<&Feature> {
    features.get(features.binary_search_by_key(&index, |feature| feature.feature_index).ok()?)
}

impl Features {
    pub(super) fn new(stored: &stored::Features, tables: Vec<(String, Table)>) -> Result<Self> {
        let mut features = Self { width: width(stored)?, ..Self::default() };
        let source =
            |feature: &Feature| Source { inputs: vec![feature.flat_feature_index], conditions: Vec::new() };
        for feature in stored.float_features.iter().filter(|feature| !feature.borders.is_empty()) {
            features.add_column(source(feature), &feature.borders)?;
            features.numeric.push(Numeric::new(feature));
        }
        for feature in &stored.categorical_features {
            for hash in &feature.values {
                features.add_column(source(feature), &[0.5])?;
                features.one_hot.push((feature.flat_feature_index, *hash));
            }
        }
        let mut positions = HashMap::new();
        for (identifier, table) in tables {
            positions.insert(identifier, features.combinations.len());
            features.combinations.push(Combination { elements: Vec::new(), table, ctrs: Vec::new() });
        }
        for ctr in &stored.ctrs {
            let position =
                positions.get(&ctr.identifier).ok_or_else(|| ImportError::corrupt("a CTR has no table"))?;
            features.add_ctr(ctr, *position, stored)?;
        }
        features.combinations.retain(|combination| !combination.ctrs.is_empty());
        Ok(features)
    }

    fn add_column(&mut self, source: Source, borders: &[f32]) -> Result<usize> {
        let column = self.sources.len();
        check_limit(column + 1, MAX_COLUMNS, "numeric, one-hot and CTR features in its splits")?;
        check_limit(borders.len(), u16::MAX.into(), "borders in a feature")?;
        ensure(
            borders.is_sorted() && !borders.iter().any(|border| border.is_nan()),
            "borders are out of order",
        )?;
        self.borders.push(borders.to_vec());
        self.splits.extend(
            (Bin::MIN..Bin::MAX).take(borders.len()).map(|border| Split { column: column as u32, border }),
        );
        self.sources.push(source);
        Ok(column)
    }

    fn add_ctr(&mut self, ctr: &Ctr, combination: usize, stored: &stored::Features) -> Result<()> {
        check_limit(ctr.elements.len(), ctr::MAX_ELEMENTS, "features in a combination")?;
        let elements: Option<Vec<_>> =
            ctr.elements.iter().map(|element| Element::new(*element, stored)).collect();
        let elements = elements.ok_or_else(|| ImportError::corrupt("a CTR's feature does not exist"))?;
        let mut source = Source { inputs: Vec::new(), conditions: Vec::new() };
        for element in &elements {
            match *element {
                Element::Category(input) => source.inputs.push(input),
                Element::Above(Numeric { input, .. }, _) | Element::Equals(input, _) => {
                    source.conditions.push(input)
                }
            }
        }
        ensure(!source.inputs.is_empty(), "a CTR has no categorical feature")?;
        let column = self.add_column(source, &ctr.borders)?;
        let combination = &mut self.combinations[combination];
        let same_elements = combination.ctrs.first().is_none_or(|(_, first)| first.elements == ctr.elements);
        ensure(same_elements && combination.table.supports(ctr), "a CTR does not match its table")?;
        combination.elements = elements;
        combination.ctrs.push((column, ctr.clone()));
        Ok(())
    }

    /// Returns the inputs, and whether the file names them. CatBoost names the columns of an array by their position.
    pub(super) fn inputs(&self, stored: &stored::Features) -> (Vec<Input>, bool) {
        let unnamed = |position: usize| Input { name: position.to_string(), kind: InputKind::Numeric };
        let mut inputs: Vec<_> = (0..self.width).map(unnamed).collect();
        let mut has_names = false;
        for feature in stored.float_features.iter().chain(&stored.categorical_features) {
            let input = &mut inputs[feature.flat_feature_index];
            if let Some(name) =
                [&feature.feature_id, &feature.feature_name].into_iter().find(|name| !name.is_empty())
            {
                has_names |= *name != input.name;
                input.name.clone_from(name);
            }
        }
        let mut tables = HashMap::new();
        for combination in &self.combinations {
            if let [Element::Category(input)] = combination.elements[..] {
                tables.insert(input, &combination.table);
            }
        }
        for feature in &stored.categorical_features {
            let table = tables.get(&feature.flat_feature_index).copied();
            inputs[feature.flat_feature_index].kind = categorical_kind(&feature.values, table);
        }
        (inputs, has_names)
    }

    /// Computes the columns of up to `N` rows.
    pub(super) fn compute<const N: usize>(&self, rows: &[f64], columns: &mut Vec<[Bin; N]>) {
        columns.resize(self.sources.len(), [0; N]);
        let rows = rows.chunks_exact(self.width);
        let mut values = [0.0; N];
        for (column, numeric) in self.numeric.iter().enumerate() {
            for (value, row) in values.iter_mut().zip(rows.clone()) {
                *value = numeric.value(row);
            }
            columns[column] = binarize(&values, &self.borders[column]);
        }
        for (column, (input, hash)) in columns[self.numeric.len()..].iter_mut().zip(&self.one_hot) {
            for (bin, row) in column.iter_mut().zip(rows.clone()) {
                *bin = Bin::MIN + Bin::from(row[*input] == f64::from(*hash));
            }
        }
        for Combination { elements, table, ctrs } in &self.combinations {
            let mut hashes = [0; N];
            for element in elements {
                for (hash, row) in hashes.iter_mut().zip(rows.clone()) {
                    *hash = ctr::combine(*hash, element.value(row));
                }
            }
            let entries = hashes.map(|hash| table.get(hash));
            for (column, ctr) in ctrs {
                columns[*column] = binarize(&table.values(ctr, &entries), &self.borders[*column]);
            }
        }
    }
}

/// Counts the borders below each value.
#[multiversion(targets("x86_64+avx2"))]
fn binarize<const N: usize>(values: &[f32; N], borders: &[f32]) -> [Bin; N] {
    let mut counts = [0_u32; N];
    if borders.len() <= MAX_SCANNED_BORDERS {
        for border in borders {
            for row in 0..N {
                counts[row] += u32::from(values[row] > *border);
            }
        }
    } else {
        for row in 0..N {
            counts[row] = borders.partition_point(|border| values[row] > *border) as u32;
        }
    }
    let mut bins = [0; N];
    for row in 0..N {
        bins[row] = Bin::MIN.wrapping_add_unsigned(counts[row] as u16);
    }
    bins
}

/// Returns the number of inputs, after checking that each position has one feature.
fn width(stored: &stored::Features) -> Result<usize> {
    let features = stored.float_features.iter().chain(&stored.categorical_features);
    let mut positions: Vec<_> = features.map(|feature| feature.flat_feature_index).collect();
    let width = positions.len();
    check_inputs(width)?;
    positions.sort_unstable();
    positions.dedup();
    ensure(positions.len() == width, "two features have the same position")?;
    if !positions.into_iter().eq(0..width) {
        let advice = "save it without calling drop_unused_features";
        return Err(ImportError::unsupported("a CatBoost model that omits some of its features", advice));
    }
    Ok(width)
}

/// Tables do not preserve how booleans were spelled, so they get the spelling that the model knows, if it knows just one.
fn categorical_kind(one_hot: &[i32], table: Option<&Table>) -> InputKind {
    let is_known = |hash| {
        one_hot.contains(&hash) || table.is_some_and(|table| !table.get(ctr::combine(0, hash)).is_empty())
    };
    InputKind::Hashed(match BOOLEANS.map(|words| words.into_iter().map(hash).any(is_known)) {
        [true, false, false, false] => encode_respelled::<0>,
        [false, true, false, false] => encode_respelled::<1>,
        [false, false, true, false] => encode_respelled::<2>,
        [false, false, false, true] => encode_respelled::<3>,
        _ => encode,
    })
}

fn encode_respelled<const SPELLING: usize>(text: Option<&str>) -> f64 {
    let boolean =
        text.and_then(|text| ["false", "true"].iter().position(|word| text.eq_ignore_ascii_case(word)));
    encode(boolean.map(|value| BOOLEANS[SPELLING][value]).or(text))
}

fn encode(text: Option<&str>) -> f64 {
    hash(text.unwrap_or_default()).into()
}

/// Returns CatBoost's hash of a category, the low half of CityHash64 1.0.2. Later versions of CityHash differ.
fn hash(text: &str) -> i32 {
    naive_cityhash::cityhash64(text.as_bytes()) as i32
}
