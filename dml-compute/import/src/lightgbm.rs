//! Reads LightGBM's text format. `save_model` writes the trees up to the best iteration, with the base score and
//! any DART weights folded into their leaves.

mod pandas;

use std::{collections::BTreeMap, str::FromStr};

use crate::{
    ImportError, Library, Link, TreeModel,
    error::check_limit,
    forest::{Forest, Precision},
    model::{MAX_OUTPUTS, check_inputs, numbered_classes},
    tree::{MAX_NODES, Node, Test, Tree, ZERO},
};

/// The maximum number of lines in the header or in a tree.
const MAX_FIELDS: usize = 256;

/// The maximum total size of the categorical splits, in codes or in words of their bitsets.
const MAX_SET_ENTRIES: usize = 1 << 27;

// The flags of `decision_type`. Its next two bits say which values are missing.
const CATEGORICAL: u8 = 1;
const DEFAULT_LEFT: u8 = 2;
const MISSING_NONE: u8 = 0;
const MISSING_ZERO: u8 = 1;
const MISSING_NAN: u8 = 2;

pub(crate) fn parse(bytes: &[u8]) -> Result<TreeModel, ImportError> {
    let text = str::from_utf8(bytes).map_err(ImportError::corrupt)?;
    let (body, trailer) = text
        .split_once("\nend of trees")
        .ok_or_else(|| ImportError::corrupt("LightGBM's line \"end of trees\" is missing"))?;
    let mut sections = body.split("\nTree=");
    let header = Fields::new(sections.next().unwrap_or_default())?;
    let version = header.text("version")?;
    if !["v2", "v3", "v4"].contains(&version) {
        return Err(ImportError::unsupported(
            format!("LightGBM's format {version:?}"),
            "save the model with LightGBM 3 or 4",
        ));
    }
    let width = header.one::<usize>("max_feature_idx")?.saturating_add(1);
    check_inputs(width)?;
    let outputs = header.one("num_tree_per_iteration")?;
    check_limit(outputs, MAX_OUTPUTS, "classes")?;
    let count = sections.clone().count();
    let declared = header.get("tree_sizes").map_or(count, |sizes| sizes.split_ascii_whitespace().count());
    if outputs == 0 || !count.is_multiple_of(outputs) || count != declared {
        return Err(ImportError::corrupt("the number of trees does not match the header"));
    }

    let description = header.get("objective").unwrap_or("custom");
    let (objective, options) = description.split_once(' ').unwrap_or((description, ""));
    let link = link(objective, options, outputs)?;
    let mut warnings = Vec::new();
    if objective == "custom" {
        warnings
            .push("the model has a custom objective, so it predicts raw scores, as in LightGBM".to_owned());
    }
    check_trailer(trailer, version)?;
    let names = header.list("feature_names", width)?;
    let inputs = pandas::inputs(names, &header.list("feature_infos", width)?, trailer, &mut warnings)?;

    let divisor = if header.get("average_output").is_some() { count / outputs } else { 1 };
    let mut reader = TreeReader { divisor: divisor as f64, nodes: 0, set_entries: 0 };
    let read = |(index, text)| reader.read(text, index % outputs).map_err(|error| error.in_tree(index));
    let trees = sections.enumerate().map(read).collect::<Result<_, _>>()?;
    Ok(TreeModel {
        library: Library::LightGbm,
        objective: objective.to_owned(),
        objective_level: objective_level(objective, trailer),
        trees: count,
        has_input_names: inputs
            .iter()
            .enumerate()
            .any(|(index, input)| input.name != format!("Column_{index}")),
        inputs,
        classes: matches!(objective, "binary" | "multiclass" | "multiclassova")
            .then(|| numbered_classes(outputs)),
        link,
        outputs,
        warnings,
        scorer: Box::new(Forest::new(trees, width, vec![0.0; outputs], Precision::Double)?),
    })
}

/// Checks the text after the trees. It ends with the categories, so a cut there would change predictions.
fn check_trailer(trailer: &str, version: &str) -> Result<(), ImportError> {
    if trailer.contains("\nparser:") {
        return Err(ImportError::unsupported("LightGBM's parser_config_file", "train on parsed columns"));
    }
    let last = trailer.trim_end().lines().next_back().unwrap_or_default();
    // Early files of version 2 end with the feature importances.
    let is_complete =
        matches!(last, "" | "end of parameters") || last.starts_with(pandas::PREFIX) || version == "v2";
    if is_complete { Ok(()) } else { Err(ImportError::corrupt("the text after the trees is incomplete")) }
}

/// Finds the objective's level among the training parameters, which follow the trees.
fn objective_level(objective: &str, trailer: &str) -> Option<f64> {
    let prefix = match objective {
        "quantile" => "[alpha:",
        "tweedie" => "[tweedie_variance_power:",
        _ => return None,
    };
    crate::model::parse_level(trailer.lines().find_map(|line| line.strip_prefix(prefix))?)
}

fn link(objective: &str, options: &str, outputs: usize) -> Result<Link, ImportError> {
    Ok(match objective {
        "regression" | "regression_l1" | "huber" | "fair" | "quantile" | "mape" => {
            if options == "sqrt" {
                Link::SignedSquare
            } else {
                Link::Identity
            }
        }
        "lambdarank" | "rank_xendcg" => Link::Identity,
        "custom" if outputs == 1 => Link::Identity,
        "poisson" | "gamma" | "tweedie" => Link::Exp,
        "cross_entropy" | "xentropy" => Link::Logistic(1.0),
        "cross_entropy_lambda" | "xentlambda" => Link::Softplus,
        "multiclass" => Link::Softmax,
        "binary" | "multiclassova" => {
            let factor =
                options.split(' ').find_map(|option| option.strip_prefix("sigmoid:")?.parse::<f64>().ok());
            let factor = factor.filter(|factor| factor.is_finite() && *factor > 0.0);
            Link::Logistic(factor.ok_or_else(|| ImportError::corrupt("the objective has no valid sigmoid"))?)
        }
        _ => {
            let advice = "train with a built-in regression or classification objective";
            return Err(ImportError::unsupported(format!("LightGBM's objective {objective:?}"), advice));
        }
    })
}

/// Reads trees, and limits their total size.
struct TreeReader {
    /// The number of trees that a random forest averages, or 1.
    divisor: f64,
    nodes: usize,
    set_entries: usize,
}

impl TreeReader {
    fn read(&mut self, text: &str, output: usize) -> Result<Tree, ImportError> {
        let fields = Fields::new(text)?;
        if fields.get("is_linear").is_some_and(|flag| flag != "0") {
            return Err(ImportError::unsupported("LightGBM's linear trees", "train without linear_tree"));
        }
        let leaves: usize = fields.one("num_leaves")?;
        self.nodes = self.nodes.saturating_add(leaves.saturating_mul(2));
        check_limit(self.nodes, MAX_NODES, "nodes")?;
        let splits = leaves.saturating_sub(1);
        let values: Vec<f64> = fields.list("leaf_value", leaves)?;
        let features = fields.list("split_feature", splits)?;
        let thresholds: Vec<f64> = fields.list("threshold", splits)?;
        let decisions: Vec<u8> = fields.list("decision_type", splits)?;
        let left: Vec<i32> = fields.list("left_child", splits)?;
        let right: Vec<i32> = fields.list("right_child", splits)?;
        let gains = fields.statistics("split_gain", splits)?;
        let covers =
            [fields.statistics("internal_count", splits)?, fields.statistics("leaf_count", leaves)?].concat();
        let sets = fields.one::<usize>("num_cat")?.min(splits);
        let bounds: Vec<usize> = fields.list("cat_boundaries", sets + usize::from(sets > 0))?;
        let words: Vec<u32> = fields.list("cat_threshold", bounds.last().copied().unwrap_or(0))?;

        // A leaf is written as the complement of its number. Here, the leaves follow the splits.
        let child = |child: i32| match usize::try_from(child) {
            Ok(split) if split < splits => split,
            Ok(_) => usize::MAX,
            Err(_) => splits + !child as usize,
        };
        Tree::new(splits + leaves, output, |index| {
            let cover = covers[index];
            if index >= splits {
                return Ok(Node::Leaf { value: values[index - splits] / self.divisor, cover });
            }
            let (test, missing_left) = match decisions[index] & CATEGORICAL {
                0 => numeric_test(thresholds[index], decisions[index])?,
                _ => (self.categorical_test(thresholds[index] as usize, &bounds, &words)?, false),
            };
            let children = [left[index], right[index]].map(child);
            Ok(Node::Split {
                feature: features[index],
                test,
                missing_left,
                children,
                gain: gains[index],
                cover,
            })
        })
    }

    /// Decodes one of the bitsets into which `bounds` divides `words`.
    fn categorical_test(&mut self, set: usize, bounds: &[usize], words: &[u32]) -> Result<Test, ImportError> {
        let words = bounds.windows(2).nth(set).and_then(|bounds| words.get(bounds[0]..bounds[1]));
        let words = words.ok_or_else(|| ImportError::corrupt("a split's categories do not exist"))?;
        self.set_entries += words.iter().map(|word| word.count_ones().max(1) as usize).sum::<usize>();
        check_limit(self.set_entries, MAX_SET_ENTRIES, "categories in its splits")?;
        let mut codes = Vec::new();
        for (word, position) in words.iter().zip(0..).filter(|(word, _)| **word != 0) {
            codes.extend(
                (0..u32::BITS).filter(|bit| word >> bit & 1 == 1).map(|bit| position * u32::BITS + bit),
            );
        }
        Ok(Test::OneOf(codes.into()))
    }
}

/// Returns the test of a numeric split, and whether missing values go left.
fn numeric_test(mut threshold: f64, decision: u8) -> Result<(Test, bool), ImportError> {
    if threshold.abs() <= ZERO {
        // LightGBM flushes tiny values to zero before it compares them.
        threshold = if threshold < 0.0 { (-ZERO).next_down() } else { ZERO };
    }
    let default_left = decision & DEFAULT_LEFT != 0;
    match decision >> 2 {
        // A feature without missing values in training reads them as zero.
        MISSING_NONE => Ok((Test::AtMost(threshold), threshold >= 0.0)),
        MISSING_ZERO => Ok((Test::NonzeroAtMost(threshold), default_left)),
        MISSING_NAN => Ok((Test::AtMost(threshold), default_left)),
        _ => Err(ImportError::corrupt(format!("decision_type {decision} is unknown"))),
    }
}

/// The `key=value` lines of the header or of a tree.
struct Fields<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Fields<'a> {
    fn new(text: &'a str) -> Result<Self, ImportError> {
        check_limit(text.lines().count(), MAX_FIELDS, "lines in a section")?;
        Ok(Self(text.lines().map(|line| line.split_once('=').unwrap_or((line, ""))).collect()))
    }

    fn get(&self, key: &str) -> Option<&'a str> {
        self.0.get(key).copied()
    }

    fn text(&self, key: &str) -> Result<&'a str, ImportError> {
        self.get(key).ok_or_else(|| ImportError::corrupt(format!("{key} is missing")))
    }

    fn one<T: FromStr>(&self, key: &str) -> Result<T, ImportError> {
        self.text(key)?.parse().map_err(|_| ImportError::corrupt(format!("{key} is invalid")))
    }

    fn list<T: FromStr>(&self, key: &str, count: usize) -> Result<Vec<T>, ImportError> {
        let words = self.get(key).unwrap_or_default().split(' ').filter(|word| !word.is_empty());
        let values: Option<Vec<T>> =
            words.take(count.saturating_add(1)).map(|word| word.parse().ok()).collect();
        let values = values.filter(|values| values.len() == count);
        values.ok_or_else(|| ImportError::corrupt(format!("{key} does not have {count} valid values")))
    }

    /// Returns a list that prediction does not need, or NaNs if it is absent.
    fn statistics(&self, key: &str, count: usize) -> Result<Vec<f64>, ImportError> {
        if self.get(key).is_none_or(str::is_empty) {
            Ok(vec![f64::NAN; count])
        } else {
            self.list(key, count)
        }
    }
}
