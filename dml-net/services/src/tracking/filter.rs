//! Parses MLflow's search syntax: comparisons joined by `AND`, and the terms of an ordering.

use dml_net_protocol::{problem::Problem, tracking::DatasetFilter};

use super::limits::{invalid, quoted};

const MAX_FILTER_BYTES: usize = 64 << 10;

/// The part of a field's name before the first dot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Group {
    Attribute,
    Metric,
    Param,
    Tag,
    Dataset,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Field {
    pub(super) group: Group,
    pub(super) key: String,
    /// The dataset of a logged model's metric.
    pub(super) dataset: DatasetFilter,
}

/// The fields that one type of item has.
pub(super) struct Schema {
    pub(super) numbers: &'static [&'static str],
    pub(super) texts: &'static [&'static str],
    /// Other names of attributes.
    pub(super) aliases: &'static [(&'static str, &'static str)],
    /// The groups besides attributes.
    pub(super) groups: &'static [Group],
    /// The attributes that break ties, each with `true` for descending order.
    pub(super) default_order: &'static [(&'static str, bool)],
    pub(super) default_results: i64,
    pub(super) max_results: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Comparison {
    Less,
    AtMost,
    Equal,
    Unequal,
    AtLeast,
    Greater,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Test {
    Number(Comparison, f64),
    OneOf { values: Vec<String>, is_negated: bool },
    Like { pattern: Vec<char>, ignores_case: bool },
    IsSet(bool),
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Condition {
    pub(super) field: Field,
    pub(super) test: Test,
}

impl Schema {
    pub(super) fn parse_filter(&self, filter: &str) -> Result<Vec<Condition>, Problem> {
        if filter.len() > MAX_FILTER_BYTES {
            return Err(invalid(format!(
                "a filter may have at most {} KiB: split the search",
                MAX_FILTER_BYTES >> 10
            )));
        }
        let mut rest = Tokens(filter);
        let mut conditions = Vec::new();
        while !rest.is_empty() {
            let is_joined = conditions.is_empty() || rest.keyword("AND");
            let condition = if is_joined {
                self.condition(&mut rest)
            } else {
                Err("only AND can join comparisons".into())
            };
            conditions.push(
                condition
                    .map_err(|why| invalid(format!("the filter {} is invalid: {why}", quoted(filter))))?,
            );
        }
        Ok(conditions)
    }

    /// Parses `FIELD [ASC|DESC]`, and returns `true` for descending order.
    pub(super) fn parse_order(&self, term: &str) -> Result<(Field, bool), Problem> {
        let refusal = |why: String| invalid(format!("cannot order by {}: {why}", quoted(term)));
        let mut rest = Tokens(term);
        let field = self.field(rest.word()).map_err(refusal)?;
        let descends = !rest.keyword("ASC") && rest.keyword("DESC");
        if !rest.is_empty() || field.group == Group::Dataset {
            return Err(refusal("write a field, and then ASC or DESC".into()));
        }
        Ok((field, descends))
    }

    pub(super) fn field(&self, name: &str) -> Result<Field, String> {
        let (prefix, key) = name.split_once('.').unwrap_or(("attribute", name));
        let group = match unquoted(prefix) {
            "attribute" | "attributes" | "attr" | "run" => Some(Group::Attribute),
            "metric" | "metrics" => Some(Group::Metric),
            "param" | "params" | "parameter" | "parameters" => Some(Group::Param),
            "tag" | "tags" => Some(Group::Tag),
            "dataset" | "datasets" => Some(Group::Dataset),
            _ => None,
        };
        let group = group.filter(|group| *group == Group::Attribute || self.groups.contains(group));
        let group = group.ok_or_else(|| format!("there are no fields that start with {}", quoted(prefix)))?;
        let mut key = unquoted(key);
        let known = match group {
            Group::Attribute => {
                key = self.aliases.iter().find(|(alias, _)| *alias == key).map_or(key, |(_, name)| name);
                [self.texts, self.numbers].concat()
            }
            Group::Dataset => vec!["name", "digest", "context"],
            Group::Metric | Group::Param | Group::Tag => vec![key],
        };
        if !known.contains(&key) {
            return Err(format!("{} is none of {}", quoted(key), known.join(", ")));
        }
        Ok(Field { group, key: key.into(), dataset: DatasetFilter::default() })
    }

    fn condition(&self, rest: &mut Tokens) -> Result<Condition, String> {
        let field = self.field(rest.word())?;
        let is_numeric = match field.group {
            Group::Attribute => self.numbers.contains(&field.key.as_str()),
            group @ (Group::Metric | Group::Param | Group::Tag | Group::Dataset) => group == Group::Metric,
        };
        let test = if is_numeric { numeric_test(rest) } else { text_test(rest, field.group) };
        let usage = match (is_numeric, field.group) {
            (true, _) => "=, !=, <, <=, > or >= and a number",
            (false, Group::Param | Group::Tag) => {
                "=, !=, LIKE or ILIKE and a quoted string, or IS [NOT] NULL"
            }
            (false, _) => "=, !=, LIKE or ILIKE and a quoted string, or [NOT] IN and a list of those",
        };
        let test = test.ok_or_else(|| format!("{} must be followed by {usage}", quoted(&field.key)))?;
        Ok(Condition { field, test })
    }
}

fn numeric_test(rest: &mut Tokens) -> Option<Test> {
    use Comparison::{AtLeast, AtMost, Equal, Greater, Less, Unequal};
    let operators =
        [("<=", AtMost), (">=", AtLeast), ("!=", Unequal), ("<", Less), (">", Greater), ("=", Equal)];
    let (_, comparison) = operators.into_iter().find(|(symbol, _)| rest.symbol(symbol))?;
    let number = rest.word().parse().ok().filter(|number: &f64| number.is_finite())?;
    Some(Test::Number(comparison, number))
}

fn text_test(rest: &mut Tokens, group: Group) -> Option<Test> {
    let is_optional = matches!(group, Group::Param | Group::Tag);
    for (symbol, is_negated) in [("=", false), ("!=", true)] {
        if rest.symbol(symbol) {
            return Some(Test::OneOf { values: vec![rest.string()?], is_negated });
        }
    }
    for (keyword, ignores_case) in [("LIKE", false), ("ILIKE", true)] {
        if rest.keyword(keyword) {
            let pattern = rest.string()?;
            let pattern = if ignores_case { pattern.to_lowercase() } else { pattern };
            return Some(Test::Like { pattern: pattern.chars().collect(), ignores_case });
        }
    }
    if is_optional {
        rest.keyword("IS").then_some(())?;
        let is_set = rest.keyword("NOT");
        return rest.keyword("NULL").then_some(Test::IsSet(is_set));
    }
    let is_negated = rest.keyword("NOT");
    (rest.keyword("IN") && rest.symbol("(")).then_some(())?;
    let mut values = vec![rest.string()?];
    // Python prints a tuple of one with a comma.
    while rest.symbol(",") && !rest.0.trim_start().starts_with(')') {
        values.push(rest.string()?);
    }
    rest.symbol(")").then_some(Test::OneOf { values, is_negated })
}

/// Removes the backticks or quotes around a name.
fn unquoted(name: &str) -> &str {
    ['`', '"', '\'']
        .into_iter()
        .find_map(|quote| name.strip_prefix(quote)?.strip_suffix(quote))
        .unwrap_or(name)
}

/// The text that has not been parsed yet.
struct Tokens<'a>(&'a str);

impl<'a> Tokens<'a> {
    fn is_empty(&self) -> bool {
        self.0.trim().is_empty()
    }

    fn symbol(&mut self, symbol: &str) -> bool {
        self.0.trim_start().strip_prefix(symbol).map(|rest| self.0 = rest).is_some()
    }

    fn keyword(&mut self, keyword: &str) -> bool {
        let text = self.0.trim_start();
        let end = text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len());
        text[..end].eq_ignore_ascii_case(keyword).then(|| self.0 = &text[end..]).is_some()
    }

    /// Takes a name or a number, up to the first space or operator outside of quotes.
    fn word(&mut self) -> &'a str {
        let text = self.0.trim_start();
        let mut open_quote = None;
        let is_end = |c: char| {
            match open_quote {
                Some(quote) => open_quote = Some(quote).filter(|quote| *quote != c),
                None if "`\"'".contains(c) => open_quote = Some(c),
                None => return c.is_whitespace() || "<>=!(),".contains(c),
            }
            false
        };
        let (word, rest) = text.split_at(text.find(is_end).unwrap_or(text.len()));
        self.0 = rest;
        word
    }

    /// Takes a string in single or double quotes. As in MLflow, it has no escapes.
    fn string(&mut self) -> Option<String> {
        let text = self.0.trim_start();
        let quote = text.chars().next().filter(|c| ['\'', '"'].contains(c))?;
        let (content, rest) = text[1..].split_once(quote)?;
        self.0 = rest;
        Some(content.into())
    }
}
