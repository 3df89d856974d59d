//! `dml model`: lists, inspects and downloads models, and lists algorithms.

use std::path::PathBuf;

use comfy_table::Cell;
use dml_compute::{
    metrics::{Confusion, PermutationImportance, Report, report_columns},
    model::Coefficients,
};
use dml_core::{Params, Task};
use dml_net::{
    Problem,
    sql::FeatureSetVersion,
    view::{InputSignature, Lineage, ModelVersionView, ModelView},
};
use serde_json::{Value as Json, json};

use crate::cli::{
    args::{ModelCommand, ModelFormat},
    atomic_file::{default_path, save},
    chart,
    connect::Session,
    console::{Console, ago, counted, number, right_aligned, size},
    error::CliError,
    leaderboard, listing, model_comparison, registry, s3,
};

/// Maximum number of features in an importance chart.
const MAX_SHOWN_FEATURES: usize = 20;

/// Maximum number of columns in a signature, and of categories for each.
const MAX_SHOWN_COLUMNS: usize = 100;
const MAX_SHOWN_CATEGORIES: usize = 6;

/// Maximum number of coefficients for all classes.
const MAX_SHOWN_TERMS: usize = 120;

/// Maximum number of classes for which the confusion matrix is shown.
const MAX_SHOWN_CLASSES: usize = 12;

pub(crate) async fn run(session: &Session<'_>, command: ModelCommand) -> Result<(), CliError> {
    let console = session.console;
    match command {
        ModelCommand::Ls(list_args) => {
            let page = session.client.models(&list_args.paging()).await?;
            let hint = format!(
                "no models yet: `{} train FILE --target COLUMN` creates some",
                session.connection.command_prefix()
            );
            listing::show(
                console,
                &list_args,
                &page,
                &["name", "id", "target", "score", "created"],
                &hint,
                |model| {
                    vec![
                        Cell::new(&model.name),
                        Cell::new(model.id.short()),
                        Cell::new(&model.target),
                        Cell::new(leaderboard::headline(model.metrics.as_ref(), None).unwrap_or_default()),
                        Cell::new(ago(model.created_ms)),
                    ]
                },
            )
        }
        ModelCommand::Show { model, plot } => {
            let model = session.client.model(&model).await?;
            // Without a majority of the db nodes, the model is still known but its lineage is not.
            let version =
                if model.is_registered() { registry::version(session, &model.name).await.ok() } else { None };
            let document = ShownModel { model: &model, registered: version.as_ref() };
            let show = || console.show(&document, || describe(console, &model, version.as_ref()));
            match plot {
                Some(path) if path.as_os_str() == "-" => console.bytes(plot_svg(&model)?.as_bytes()),
                Some(path) => {
                    save(&path, plot_svg(&model)?.as_bytes())?;
                    console.eprint(&format!("wrote {}", path.display()));
                    show()
                }
                None => show(),
            }
        }
        ModelCommand::Report { model, output, by } => {
            write_report(session, &model, output, by.as_deref()).await
        }
        ModelCommand::Compare(args) => {
            model_comparison::run(console, session.registry(), Some(session), &args).await
        }
        ModelCommand::Get { model, format, output } => download(session, &model, format, output).await,
        ModelCommand::Push { model, destination, all } => s3::push(session, &model, &destination, all).await,
        ModelCommand::Pull { source, output } => s3::pull(console, &source, output).await,
        ModelCommand::Kinds { kind } => list_algorithms(session, kind.as_deref()).await,
        ModelCommand::Registry(names) => registry::list(session, &names.query()).await,
        ModelCommand::Registered(command) => registry::run(session, command).await,
    }
}

/// The JSON document of `dml model show`.
#[derive(serde::Serialize)]
struct ShownModel<'a> {
    #[serde(flatten)]
    model: &'a ModelView,
    #[serde(skip_serializing_if = "Option::is_none")]
    registered: Option<&'a ModelVersionView>,
}

/// Returns a model's evaluation plots as SVG.
fn plot_svg(model: &ModelView) -> Result<String, CliError> {
    let report = leaderboard::report(model.metrics.as_ref()).unwrap_or_default();
    let title = format!("{} on {}", model.name, leaderboard::evaluated_rows(&report));
    let svg = model.plot(&title, &report);
    let no_data = || CliError::failed(format!("{}: its evaluation has no data to plot", model.name));
    svg.ok_or_else(no_data)
}

fn describe(console: &Console, model: &ModelView, version: Option<&ModelVersionView>) -> String {
    let mut text = format!("{}\n", model.name);
    let task = match model.task {
        Task::Regression => "regression",
        Task::Classification => "classification",
    };
    let classes = model.classes.as_ref().map_or(String::new(), |classes| format!(": {}", classes.join(", ")));
    let features = model.features.iter().flatten();
    let mut used = Vec::new();
    let mut unused = Vec::new();
    for feature in features {
        match &feature.unused {
            Some(reason) => unused.push(format!("{}, which {reason}", feature.name)),
            None => used.push(format!("{} ({})", feature.name, feature.r#type.name())),
        }
    }
    // The marker of a feature set is a column of the model, but not a feature to rank.
    let ranked =
        model.importance.iter().chain(model.permutation.iter().map(|permutation| &permutation.worse));
    let feature_set = FeatureSetVersion::find(ranked.flat_map(|scores| scores.keys().map(String::as_str)));
    let marker = feature_set.as_ref().map(FeatureSetVersion::marker);
    let is_feature = |name: &String| Some(name) != marker.as_ref();
    let threshold = model.threshold.zip(model.positive.as_ref()).map(|(threshold, positive)| {
        format!("predicts {positive} if its probability is at least {}", number(threshold))
    });
    let rule = version.and_then(|version| version.rule.clone()).unwrap_or_default();
    let tuning = rule.tuned_for.map(|metric| format!("tuned for {metric}"));
    let floor = model
        .min_prediction
        .map(|floor| format!("at least {}, because no training target is negative", number(floor)));
    let fields = [
        match model.kind.as_str() {
            Lineage::ONNX | Lineage::PYTHON => ("task", task.into()),
            _ => ("target", format!("{} ({task}{classes})", model.target)),
        },
        ("predictions", floor.unwrap_or_default()),
        ("positive class", rule.positive.unwrap_or_default()),
        match threshold {
            Some(threshold) => {
                ("threshold", Vec::from_iter([threshold].into_iter().chain(tuning)).join(", "))
            }
            None => ("decision weights", tuning.unwrap_or_default()),
        },
        (
            "feature set",
            rule.feature_set.or(feature_set.map(|version| version.to_string())).unwrap_or_default(),
        ),
        ("features", used.join(", ")),
        ("unused", unused.join("; ")),
        ("algorithm", model.kind.clone()),
        ("hyperparameters", format_hyperparameters(&model.params.hyperparameters())),
        ("created", ago(model.created_ms)),
        ("id", model.id.to_string()),
        ("digest", format!("blake3 {}", model.digest)),
    ];
    let fields = fields.into_iter().chain(version.map(registry::version_fields).unwrap_or_default());
    let fields = fields.filter(|(_, value)| !value.is_empty());
    text.push_str(&borderless_table(
        console,
        fields.map(|(name, value)| vec![Cell::new(name), Cell::new(value)]),
    ));
    if let Some(summary) = &model.forecast {
        let facts = dml_net::protocol::leaderboard::forecast_facts(&model.target, summary).into_iter();
        text.push_str("\n\nForecast\n");
        text.push_str(&borderless_table(
            console,
            facts.map(|(name, fact)| vec![Cell::new(name), Cell::new(fact)]),
        ));
    }
    if let Some(signature) = &model.signature {
        text.push_str("\n\nInput signature\n");
        text.push_str(&signature_table(console, signature));
    }
    let is_untested = model.forecast.as_ref().is_some_and(|summary| summary.backtest.is_none());
    if let Some(report) = leaderboard::report(model.metrics.as_ref()).filter(|_| !is_untested) {
        text.push_str(&format!("\n\nMetrics on {}\n", leaderboard::evaluated_rows(&report)));
        text.push_str(&metrics_table(console, &report));
        if let Some(confusion) =
            report.confusion.filter(|confusion| confusion.labels.len() <= MAX_SHOWN_CLASSES)
        {
            text.push_str("\n\nConfusion matrix (rows: actual, columns: predicted)\n");
            text.push_str(&confusion_table(console, &confusion));
        }
    }
    if let Some(coefficients) = &model.coefficients {
        text.push_str(&format!("\n\nCoefficients, with {}\n", coefficients.link.description()));
        text.push_str(&coefficient_table(console, coefficients));
    }
    if let Some(importance) = &model.importance {
        text.push_str("\n\nFeature importance\n");
        text.push_str(&importance_chart(
            console,
            importance
                .iter()
                .filter(|(name, _)| is_feature(name))
                .map(|(name, share)| (name.as_str(), *share))
                .collect(),
        ));
    }
    if let Some(mut permutation) = model.permutation.clone() {
        permutation.worse.retain(|name, _| is_feature(name));
        text.push_str(&format!(
            "\n\nPermutation importance: {} when a feature is shuffled, on {}\n",
            permutation.change(),
            counted(permutation.rows, "row")
        ));
        text.push_str(&permutation_chart(console, &permutation));
    }
    text
}

/// Lists the columns in training order, each with its type, its format and its values in training.
fn signature_table(console: &Console, signature: &InputSignature) -> String {
    let rows = signature.columns.iter().take(MAX_SHOWN_COLUMNS).map(|column| {
        let values = match (&column.range, &column.categories[..]) {
            _ if !column.required => "unused".into(),
            (Some(range), _) => range.to_string(),
            (None, all) if all.len() <= MAX_SHOWN_CATEGORIES => all.join(", "),
            (None, all) => format!(
                "{} and {} more",
                all[..MAX_SHOWN_CATEGORIES].join(", "),
                all.len() - MAX_SHOWN_CATEGORIES
            ),
        };
        vec![
            Cell::new(&column.name),
            Cell::new(column.r#type.name()),
            Cell::new(values),
            Cell::new(&column.format),
        ]
    });
    let mut text = borderless_table(console, rows);
    if signature.columns.len() > MAX_SHOWN_COLUMNS {
        text.push_str(&format!("\n  and {} more", signature.columns.len() - MAX_SHOWN_COLUMNS));
    }
    if !signature.missing.is_empty() {
        text.push_str(&format!("\n  missing markers: '{}'", signature.missing.join("', '")));
    }
    text
}

fn format_hyperparameters(params: &Params) -> String {
    params.0.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(", ")
}

fn metrics_table(console: &Console, report: &Report) -> String {
    let columns = report_columns(report);
    let known = columns.iter().map(|(name, _)| *name);
    let others = report.metric_names().filter(|name| known.clone().all(|known| known != *name));
    let names: Vec<&str> = known.clone().filter(|name| report.get(name).is_some()).chain(others).collect();
    let line = |name| {
        let bounds = leaderboard::interval(report, name).map(|bounds| format!("95 %: {bounds}"));
        let cells = [name.to_string(), leaderboard::metric(report, name), bounds.unwrap_or_default()];
        cells.map(Cell::new).to_vec()
    };
    borderless_table(console, names.into_iter().map(line))
}

fn confusion_table(console: &Console, confusion: &Confusion) -> String {
    let headings: Vec<&str> = [""].into_iter().chain(confusion.labels.iter().map(String::as_str)).collect();
    let mut table = console.table(&headings);
    for (label, row) in confusion.labels.iter().zip(&confusion.matrix) {
        table.add_row([Cell::new(label)].into_iter().chain(row.iter().map(right_aligned)));
    }
    table.to_string()
}

/// Lists the intercept and the terms of each equation, after its class if it has one.
fn coefficient_table(console: &Console, coefficients: &Coefficients) -> String {
    let equations = &coefficients.equations;
    let class_heading = equations.iter().any(|equation| equation.class.is_some()).then_some("class");
    let headings =
        class_heading.into_iter().chain(["term", "per unit"]).chain(coefficients.link.factor_heading());
    let mut table = console.table(&Vec::from_iter(headings));
    let shown = MAX_SHOWN_TERMS / equations.len().max(1);
    let mut more = 0;
    for equation in equations {
        let terms =
            equation.terms.iter().take(shown).map(|term| (term.name.as_str(), term.coefficient, term.factor));
        for (name, coefficient, factor) in
            [("(intercept)", equation.intercept, None)].into_iter().chain(terms)
        {
            let labels = equation.class.as_deref().into_iter().chain([name]).map(Cell::new);
            let numbers = [coefficient].into_iter().chain(factor).map(|value| right_aligned(number(value)));
            table.add_row(labels.chain(numbers));
        }
        more += equation.terms.len().saturating_sub(shown) + equation.omitted;
    }
    if more > 0 { format!("{table}\n  and {more} more; use --json") } else { table.to_string() }
}

fn importance_chart(console: &Console, mut shares: Vec<(&str, f64)>) -> String {
    shares.sort_by(|a, b| b.1.total_cmp(&a.1).then(a.0.cmp(b.0)));
    let max = shares.first().map_or(1.0, |(_, share)| *share).max(f64::MIN_POSITIVE);
    let line = |(name, share): &(&str, f64)| {
        vec![
            Cell::new(name),
            right_aligned(format!("{:.1} %", share * 100.0)),
            Cell::new(chart::bar(share / max, 30)),
        ]
    };
    let mut text = borderless_table(console, shares.iter().take(MAX_SHOWN_FEATURES).map(line));
    if shares.len() > MAX_SHOWN_FEATURES {
        text.push_str(&format!("\n  and {} more", shares.len() - MAX_SHOWN_FEATURES));
    }
    text
}

/// Draws permutation importance as a bar chart, most important feature first.
fn permutation_chart(console: &Console, permutation: &PermutationImportance) -> String {
    let mut worse: Vec<(&String, f64)> = permutation.worse.iter().map(|(name, loss)| (name, *loss)).collect();
    worse.sort_by(|a, b| b.1.total_cmp(&a.1).then(a.0.cmp(b.0)));
    let max = worse.first().map_or(1.0, |(_, loss)| *loss).max(f64::MIN_POSITIVE);
    let line = |(name, loss): &(&String, f64)| {
        vec![Cell::new(name), right_aligned(number(*loss)), Cell::new(chart::bar(loss / max, 30))]
    };
    let mut text = borderless_table(console, worse.iter().take(MAX_SHOWN_FEATURES).map(line));
    if worse.len() > MAX_SHOWN_FEATURES {
        text.push_str(&format!("\n  and {} more", worse.len() - MAX_SHOWN_FEATURES));
    }
    text
}

/// Formats rows as an indented table without borders.
fn borderless_table(console: &Console, rows: impl IntoIterator<Item = Vec<Cell>>) -> String {
    let mut table = console.table(&[]);
    table.add_rows(rows);
    table.to_string()
}

async fn write_report(
    session: &Session<'_>,
    model: &str,
    output: Option<PathBuf>,
    by: Option<&str>,
) -> Result<(), CliError> {
    let model = session.client.model(model).await?;
    let bytes = session.client.model_report(&model.reference(), by).await?;
    let path = output.map_or_else(|| default_path(&format!("{}.html", file_name(&model.name))), Ok)?;
    if path.as_os_str() == "-" {
        return session.console.bytes(&bytes);
    }
    save(&path, &bytes)?;
    let document = json!({ "model": model.id, "file": path, "bytes": bytes.len() });
    session.console.show(&document, || format!("{}: {}", path.display(), size(bytes.len() as u64)))
}

async fn download(
    session: &Session<'_>,
    model: &str,
    format: ModelFormat,
    output: Option<PathBuf>,
) -> Result<(), CliError> {
    let model = session.client.model(model).await?;
    let is_imported = model.kind == Lineage::ONNX;
    let format =
        if is_imported && matches!(format, ModelFormat::Native) { ModelFormat::Onnx } else { format };
    let (format_name, extension) = format.name_and_extension();
    let extension = if model.kind == Lineage::PYTHON { "zip" } else { extension };
    let bytes = session.client.download(&model.reference(), format_name).await?;
    let mut notes = model.export_notes.clone();
    notes.retain(|note| format_name != "native" || note.code != "export-without-formats");
    session.console.notes(&notes);
    let path = output.map_or_else(|| default_path(&format!("{}.{extension}", file_name(&model.name))), Ok)?;
    if path.as_os_str() == "-" {
        return session.console.bytes(&bytes);
    }
    save(&path, &bytes)?;
    let mut document =
        json!({ "model": model.id, "format": format_name, "file": path, "bytes": bytes.len() });
    if !notes.is_empty() {
        document["notes"] = json!(notes);
    }
    session.console.show(&document, || format!("{}: {}", path.display(), size(bytes.len() as u64)))
}

/// Converts a resource name to a safe file name: path separators and shell metacharacters become `-`, and
/// leading dots are removed.
pub(crate) fn file_name(name: &str) -> String {
    let sanitize = |c: char| if c.is_alphanumeric() || "-_.".contains(c) { c } else { '-' };
    name.chars().map(sanitize).collect::<String>().trim_start_matches('.').into()
}

async fn list_algorithms(session: &Session<'_>, only: Option<&str>) -> Result<(), CliError> {
    let mut kinds = session.client.kinds().await?;
    let all = kinds["items"].as_array().cloned().unwrap_or_default();
    if let Some(name) = only {
        let kind: Vec<Json> = all.iter().filter(|kind| kind["name"] == name).cloned().collect();
        if kind.is_empty() {
            let known: Vec<&str> = all.iter().filter_map(|kind| kind["name"].as_str()).collect();
            let detail = format!("unknown algorithm '{name}'; the algorithms are {}", known.join(", "));
            return Err(CliError::from(Problem::not_found(detail)).without_place());
        }
        kinds["items"] = Json::Array(kind);
    }
    session.console.show(&kinds, || {
        let text = kinds["items"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|kind| describe_algorithm(session.console, kind));
        text.collect::<Vec<_>>().join("\n\n")
    })
}

fn describe_algorithm(console: &Console, kind: &Json) -> String {
    let tasks: Vec<&str> = kind["tasks"].as_array().into_iter().flatten().filter_map(Json::as_str).collect();
    let default = if kind["default"] == true { "; trained by default" } else { "" };
    let string_field = |field: &str| kind[field].as_str().unwrap_or_default().to_string();
    let about = borderless_table(console, [vec![Cell::new(string_field("about"))]]);
    let mut text = format!("{} ({}{default})\n{about}", string_field("name"), tasks.join(", "));
    let params = kind["params"].as_array().filter(|params| !params.is_empty());
    if let Some(params) = params {
        let row = |param: &Json| {
            let about = param["about"].as_str().unwrap_or_default();
            let name = param["name"].as_str().unwrap_or_default();
            vec![
                Cell::new(name),
                Cell::new(format!("= {}", format_value(&param["default"]))),
                Cell::new(allowed_values(param)),
                Cell::new(about),
            ]
        };
        text.push_str(&format!("\n{}", borderless_table(console, params.iter().map(row))));
    }
    text
}

/// Formats the allowed values of a hyperparameter.
fn allowed_values(param: &Json) -> String {
    match param["choices"].as_array() {
        Some(choices) => choices.iter().map(format_value).collect::<Vec<_>>().join(" | "),
        None if param["type"] == "bool" => "true | false".into(),
        None => {
            let prefix = if param["type"] == "int" { "integer, " } else { "" };
            format!("{prefix}{} to {}", format_value(&param["min"]), format_value(&param["max"]))
        }
    }
}

/// Formats a value without quotes, using scientific notation for very large or small numbers.
fn format_value(value: &Json) -> String {
    match value.as_f64() {
        Some(number) if number != 0.0 && !(1e-3..1e6).contains(&number.abs()) => format!("{number:e}"),
        Some(number) => number.to_string(),
        None => value.as_str().map_or_else(|| value.to_string(), Into::into),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn models_are_saved_in_the_current_directory() {
        assert_eq!(file_name("penguins-species/random_forest-2"), "penguins-species-random_forest-2");
        assert_eq!(file_name("../../etc/x y"), "-..-etc-x-y");
    }

    #[test]
    fn feature_importance_is_sorted() {
        let text =
            importance_chart(&Console::new(false).wide(true), vec![("a", 0.1), ("b", 0.6), ("c", 0.3)]);
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        assert_eq!(lines[0], format!("b  60.0 %  {}", "█".repeat(30)));
        assert_eq!(lines[1], format!("c  30.0 %  {}", "█".repeat(15)));
        assert_eq!(lines[2], "a  10.0 %  █████");
        assert!(
            importance_chart(&Console::new(false).wide(true), (0..30).map(|_| ("x", 0.0)).collect())
                .ends_with("and 10 more")
        );
    }

    #[test]
    fn permutation_importance_is_sorted() {
        let worse = [("a", 0.125), ("b", 0.25), ("c", -0.01)].map(|(name, loss)| (name.to_string(), loss));
        let text = permutation_chart(
            &Console::new(false).wide(true),
            &PermutationImportance { metric: "accuracy".into(), rows: 8, worse: worse.into() },
        );
        let lines: Vec<String> = text.lines().map(|line| line.trim().to_string()).collect();
        assert_eq!(lines[0], format!("b   0.25  {}", "█".repeat(30)));
        assert_eq!(lines[1], format!("a  0.125  {}", "█".repeat(15)));
        assert_eq!(lines[2], "c  -0.01");
    }

    #[test]
    fn algorithms_show_ranges_and_defaults() {
        let kind = json!({"name": "ridge", "about": "Least squares.", "tasks": ["regression"], "default": true, "params": [
            {"name": "alpha", "about": "How strong.", "type": "float", "default": 1.0, "min": 0.0, "max": 1e6},
            {"name": "deep", "about": "Or not.", "type": "bool", "default": false},
            {"name": "rule", "about": "Which.", "type": "choice", "default": "a", "choices": ["a", "b"]},
            {"name": "n", "about": "How many.", "type": "int", "default": 3, "min": 1, "max": 9},
        ]});
        let text = describe_algorithm(&Console::new(false).wide(true), &kind);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "ridge (regression; trained by default)");
        assert_eq!(lines[1], "  Least squares.");
        assert_eq!(lines[2], "  alpha  = 1      0 to 1e6         How strong.");
        assert_eq!(lines[3], "  deep   = false  true | false     Or not.");
        assert_eq!(lines[4], "  rule   = a      a | b            Which.");
        assert_eq!(lines[5], "  n      = 3      integer, 1 to 9  How many.");
    }
}
