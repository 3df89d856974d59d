//! The syntax of one step: its kind, its options and its expressions.

use std::sync::Arc;

use bytesize::ByteSize;
use dml_core::{
    resources::{MAX_LABELS, is_valid_label},
    workflow::{Expression, FanOut, MAX_ITEMS, StepDefinition},
};
use serde_json::{Map, Value};

use super::{
    bounded,
    document::{Document, child},
    duration_ms, suggestion,
    syntax::{CUSTOM, CustomSyntax, RequiresSyntax, StepSyntax},
};
use crate::{
    kinds::built_in,
    registry::{StepKind, StepKinds},
    template::{Part, Path, split, templates},
};

const DEFAULT_RETRY_DELAY_MS: u64 = 5000;

/// The fields of [`StepSyntax`].
const OPTIONS: [&str; 11] = [
    "after",
    "allow_failure",
    "at_most_once",
    "for_each",
    "max_parallel",
    "priority",
    "requires",
    "retries",
    "retry_delay",
    "timeout",
    "when",
];

/// A step whose references have not been resolved.
pub(super) struct ParsedStep {
    pub(super) path: Path,
    pub(super) definition: StepDefinition,
    pub(super) after: Vec<String>,
    /// The kind, unless it is unknown here.
    pub(super) kind: Option<Arc<StepKind>>,
    /// The arguments of the kind, and their path.
    pub(super) arguments: (Value, Path),
    /// The expressions in the arguments, each with the path of its string.
    pub(super) expressions: Vec<(Path, Expression)>,
}

impl ParsedStep {
    pub(super) fn parse(
        document: &mut Document,
        path: Path,
        name: &str,
        fields: Map<String, Value>,
        custom: &StepKinds,
    ) -> Self {
        let (options, others): (Map<_, _>, Map<_, _>) =
            fields.into_iter().partition(|(key, _)| OPTIONS.contains(&key.as_str()));
        let mut step = Self {
            path,
            definition: StepDefinition::default(),
            after: Vec::new(),
            kind: None,
            arguments: Default::default(),
            expressions: Vec::new(),
        };
        step.definition.name = name.into();
        let options = document.decode(&step.path, &options.into()).unwrap_or_default();
        step.parse_options(document, options);
        step.parse_kind(document, others, custom);
        step.parse_expressions(document);
        step
    }

    pub(super) fn at(&self, key: &str) -> Path {
        child(&self.path, [key])
    }

    fn parse_options(&mut self, document: &mut Document, options: StepSyntax) {
        self.after = options.after;
        self.definition.when = options.when.and_then(|when| expression(document, &self.at("when"), &when));
        self.definition.for_each =
            options.for_each.and_then(|list| fan_out(document, &self.at("for_each"), list));
        self.definition.max_parallel = options
            .max_parallel
            .map(|limit| bounded(document, &self.at("max_parallel"), limit, 1..=MAX_ITEMS as u32));
        self.definition.retries = bounded(document, &self.at("retries"), options.retries, 0..=100);
        let retry_delay =
            options.retry_delay.and_then(|delay| duration_ms(document, &self.at("retry_delay"), &delay));
        self.definition.retry_delay_ms = retry_delay.unwrap_or(DEFAULT_RETRY_DELAY_MS);
        self.definition.timeout_ms =
            options.timeout.and_then(|limit| duration_ms(document, &self.at("timeout"), &limit));
        self.definition.priority = options.priority;
        self.definition.allow_failure = options.allow_failure;
        self.definition.at_most_once = options.at_most_once;
        if options.at_most_once && options.retries > 0 {
            document.error(&self.at("retries"), "a step with at_most_once cannot have retries");
        }
        self.parse_requires(document, options.requires);
    }

    fn parse_requires(&mut self, document: &mut Document, syntax: RequiresSyntax) {
        let at = |key: &str| child(&self.path, ["requires", key]);
        let requires = &mut self.definition.requires;
        if syntax.labels.len() > MAX_LABELS || !syntax.labels.iter().all(|label| is_valid_label(label)) {
            document
                .error(&at("labels"), format!("give at most {MAX_LABELS} labels such as gpu or zone=eu-1"));
        }
        requires.labels = syntax.labels;
        requires.slots = bounded(document, &at("slots"), syntax.slots.unwrap_or(1), 1..=4096);
        match syntax.memory.map(|text| text.parse::<ByteSize>()).transpose() {
            Ok(memory) => requires.memory = memory.map_or(0, |size| size.as_u64()),
            Err(_) => document.error(&at("memory"), "expected a size such as 512MiB or 2GiB"),
        }
    }

    fn parse_kind(&mut self, document: &mut Document, fields: Map<String, Value>, custom: &StepKinds) {
        let kinds = || built_in().keys().copied().chain([CUSTOM]);
        if fields.is_empty() {
            let message =
                format!("this step does nothing: give it one of {}", Vec::from_iter(kinds()).join(", "));
            document.error(&self.path, message);
        }
        for (key, arguments) in fields {
            let path = self.at(&key);
            if !kinds().any(|kind| kind == key) {
                let hint = suggestion(&key, kinds().chain(OPTIONS));
                document.error(&path, format!("'{key}' is neither a kind of step nor an option{hint}"));
            } else if !arguments.is_object() {
                // Otherwise a value could supply the arguments that hold code.
                document.error(&path, format!("the arguments must be a table, as in {key} = {{ … }}"));
            } else if !self.definition.kind.is_empty() {
                document.error(
                    &path,
                    format!("this step already has the kind {}: add another step", self.definition.kind),
                );
            } else {
                self.kind = built_in().get(key.as_str()).cloned();
                self.arguments = (arguments.clone(), path.clone());
                if key == CUSTOM
                    && let Some(CustomSyntax { kind, with }) = document.decode(&path, &arguments)
                {
                    self.kind = custom.get(kind.as_str()).cloned();
                    self.arguments = (with.into(), child(&path, ["with"]));
                    self.definition.capabilities.insert(format!("step={kind}"));
                }
                self.definition.kind = key;
                self.definition.arguments = arguments;
            }
        }
    }

    fn parse_expressions(&mut self, document: &mut Document) {
        let (arguments, root) = &mut self.arguments;
        for (path, text) in templates(arguments, self.kind.as_ref().map_or(&[], |kind| kind.verbatim)) {
            let path = child(root, path);
            let parts = split(text.as_str().unwrap_or_default());
            for part in
                parts.map_err(|message| document.error_in(&path, "${", 0, message)).unwrap_or_default()
            {
                if let Part::Expression(source) = part {
                    self.expressions
                        .extend(expression(document, &path, source).map(|parsed| (path.clone(), parsed)));
                }
            }
        }
    }

    /// Returns the condition, the list and the expressions in the arguments, each with the path of its string.
    pub(super) fn all_expressions(&self) -> Vec<(Path, Expression)> {
        let when = self.definition.when.clone().map(|when| (self.at("when"), when));
        let list = match &self.definition.for_each {
            Some(FanOut::Expression(list)) => Some((self.at("for_each"), list.clone())),
            _ => None,
        };
        when.into_iter().chain(list).chain(self.expressions.iter().cloned()).collect()
    }
}

fn expression(document: &mut Document, path: &[String], source: &str) -> Option<Expression> {
    source.parse::<Expression>().map_err(|error| document.error_in(path, source, error.offset, error)).ok()
}

fn fan_out(document: &mut Document, path: &[String], list: Value) -> Option<FanOut> {
    match list {
        Value::Array(items) if items.len() <= MAX_ITEMS => return Some(FanOut::List(items)),
        Value::String(text) => {
            let source = text.strip_prefix("${").and_then(|rest| rest.strip_suffix('}')).unwrap_or(&text);
            return expression(document, path, source).map(FanOut::Expression);
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => {}
    }
    document.error(
        path,
        format!("for_each must be a list of at most {MAX_ITEMS} items, or an expression that gives one"),
    );
    None
}
