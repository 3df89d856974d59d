//! `dml train`: trains models on a table and prints their leaderboard.

use dml_compute::pipeline::MIN_IDENTIFIERS;
use dml_core::{Column, Summary, training::State};
use dml_net::view::{DatasetView, ModelView, NewEnsemble, NewTraining, TrainingView, report};

use crate::{
    args::{ColumnArgs, TrainArgs},
    connect::{Session, quote},
    console::{ago, counted, name_or_id},
    error::CliError,
    input, leaderboard, training, welcome,
};

pub(crate) async fn run(session: &Session<'_>, options: TrainArgs) -> Result<(), CliError> {
    let dataset = input::dataset(session, &options.fit.table).await?;
    let request = training_request(&options, &dataset)?;
    data_notes(&dataset, &request).iter().for_each(|note| session.console.eprint(&format!("note: {note}")));
    let training = session.client.train(&request).await?;
    let name = name_or_id(training.name.as_ref(), &training.id);
    let training = if training.state.is_final() {
        let created = ago(training.created_ms);
        session.console.eprint(&format!(
            "already trained {created} with the same data, models and seed; showing the stored result"
        ));
        if training.models.iter().any(|model| model.state == State::Failed) {
            let remove = format!("{} training rm {}", session.connection.command_prefix(), quote(&name));
            session
                .console
                .eprint(&format!("to retry the failed models, run `{remove}` and repeat this command"));
        }
        training
    } else {
        let models = training.models.len();
        let models = if models == 1 { "1 model".into() } else { format!("{models} models") };
        session.console.eprint(&format!("training {name}: {models} to predict {}", training.target));
        training::watch(session, &training.id.to_string()).await?
    };
    let ensemble = match training.ensemble {
        Some(_) if training.state == State::Succeeded => {
            Some(session.client.evaluate_ensemble(&training.id.to_string()).await?)
        }
        Some(_) | None => None,
    };
    session.console.show(&training, || {
        let summary = ensemble.map(|ensemble| {
            format!("\n{}\n", leaderboard::ensemble_summary(&ensemble, training.ranked_by()))
        });
        format!("\n{}{}", leaderboard::render(session.console, &training), summary.unwrap_or_default())
    })?;
    if let Some(best) = training.best
        && let Ok(best) = session.client.model(&best.to_string()).await
        && let Some(leak) = leakage_warning(&best, &options.fit.columns)
    {
        session.console.eprint(&format!("\nnote: {leak}"));
    }
    if training.state == State::Succeeded {
        session.console.eprint(&next_steps(session, &training, options.fit.suggested_table()));
    }
    training::outcome(&training)
}

/// Returns a warning if one feature predicts the target almost perfectly, which suggests target leakage.
fn leakage_warning(best: &ModelView, columns: &ColumnArgs) -> Option<String> {
    let report = report(best.metrics.as_ref())?;
    let score = report.get("r2").or(report.get("accuracy")).filter(|score| *score >= LEAKAGE_THRESHOLD)?;
    let importance = &best.permutation.as_ref()?.worse;
    let total: f64 = importance.values().map(|value| value.max(0.0)).sum();
    let (column, _) = importance
        .iter()
        .find(|(_, value)| **value >= LEAKAGE_THRESHOLD * total)
        .filter(|_| importance.len() > 1)?;
    Some(format!(
        "'{column}' alone predicts '{}' ({score:.4}); if it is not available at prediction time, {}",
        best.target,
        columns.exclusion_hint(column)
    ))
}

/// Minimum score, and minimum share of the total permutation importance, for a leakage warning.
const LEAKAGE_THRESHOLD: f64 = 0.99;

/// Returns notes about columns that will be treated in a way the user may not expect.
fn data_notes(dataset: &DatasetView, request: &NewTraining) -> Vec<String> {
    let is_feature = |name: &String| request.features.as_ref().is_none_or(|features| features.contains(name));
    let mut notes = Vec::new();
    for column in &dataset.columns {
        let name = &column.name;
        let advice = format_advice(column).map(|advice| format!("'{name}' was read as text: {advice}"));
        if *name != request.target {
            let ignored = || {
                let effect = if column.nulls > 0 {
                    "only whether it is missing is used as a feature"
                } else {
                    "it is ignored"
                };
                is_high_cardinality_text(column, dataset.rows)
                    .then(|| format!("'{name}' is text with too many distinct values: {effect}"))
            };
            notes.extend(advice.or_else(ignored).filter(|_| is_feature(name)));
            continue;
        }
        notes.extend(advice);
        if column.nulls > 0 {
            let rows = counted(dataset.rows, "row");
            notes.push(format!(
                "{} of {rows} have no '{name}' and are skipped (unquoted NA, None, null and similar count as missing)",
                column.nulls
            ));
        }
        let values = match &column.summary {
            Summary::Numeric { counts, .. } => counts.len() as u64,
            Summary::Categories { .. } | Summary::Blank => 0,
        };
        if (2..=MAX_LIKELY_CLASSES).contains(&values) && values * 5 <= dataset.rows && request.task.is_none()
        {
            notes.push(format!(
                "'{name}' has {values} values and is treated as numeric; if they are classes, pass `--task classification`"
            ));
        }
    }
    notes
}

/// Maximum number of distinct values at which a numeric target may really be class labels.
const MAX_LIKELY_CLASSES: u64 = 10;

/// Returns `true` if a text column's values are too rarely repeated to learn from, as with identifiers.
fn is_high_cardinality_text(column: &Column, rows: u64) -> bool {
    match &column.summary {
        Summary::Categories { distinct, .. } => distinct
            .is_none_or(|distinct| distinct > MIN_IDENTIFIERS as u64 && distinct * 2 > rows - column.nulls),
        Summary::Numeric { .. } | Summary::Blank => false,
    }
}

/// Returns advice for a column that was read as text but probably holds numbers or dates.
fn format_advice(column: &Column) -> Option<String> {
    let Summary::Categories { top, strays, .. } = &column.summary else { return None };
    if let Some(strays) = strays {
        return Some(format!("it is numeric except for {strays}; fix or clear those values"));
    }
    // Returns an example if at least two, and at least 90%, of the most frequent values match.
    let example_matching = |predicate: fn(&str) -> bool| {
        let matching: Vec<&str> =
            top.iter().map(|count| &*count.value).filter(|value| predicate(value)).collect();
        matching.first().copied().filter(|_| matching.len() > 1 && matching.len() * 10 >= top.len() * 9)
    };
    let number = example_matching(is_formatted_number)
        .map(|example| format!("write numbers as 1234.5, not as '{example}'"));
    number.or_else(|| {
        example_matching(is_localized_date)
            .map(|example| format!("write dates as 2024-12-31, not as '{example}'"))
    })
}

/// Returns `true` for a number with separators or a unit, such as `-1.234,5`, `$61,687`, `28 €` or `12.5%`.
fn is_formatted_number(text: &str) -> bool {
    let amount = text.trim_matches(|c: char| "-+$€£¥% ".contains(c));
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let has_unit = text.contains(['$', '€', '£', '¥', '%']);
    (has_unit || amount.contains(',')) && amount.split(['.', ',']).all(is_number)
}

/// Returns `true` for a date such as `31/12/2024` or `31.12.24`, but not for the version `1.2.3`.
fn is_localized_date(text: &str) -> bool {
    let parts: Vec<&str> = text.split(['/', '.']).collect();
    let [a, b, year] = parts[..] else { return false };
    let are_digits = parts.iter().all(|part| part.bytes().all(|byte| byte.is_ascii_digit()));
    are_digits && [a, b].iter().all(|part| matches!(part.len(), 1 | 2)) && matches!(year.len(), 2 | 4)
}

fn training_request(options: &TrainArgs, dataset: &DatasetView) -> Result<NewTraining, CliError> {
    Ok(NewTraining {
        task: options.fit.task.map(Into::into),
        dataset: dataset.id.to_string(),
        target: options.fit.target.clone(),
        models: options.models.clone(),
        features: options.fit.columns.features(dataset, &options.fit.target)?,
        group: options.fit.columns.group.clone(),
        validation: options.fit.validation(),
        seed: options.fit.seed,
        priority: options.fit.priority,
        name: options.name.clone(),
        metric: options.fit.metric.clone(),
        ensemble: options.ensemble.map(|method| NewEnsemble { method: method.into(), min_members: None }),
    })
}

/// Returns suggested commands for the best model, ready to copy.
fn next_steps(session: &Session<'_>, training: &TrainingView, table: &str) -> String {
    let steps = welcome::suggest_for_models(training, table);
    let lines =
        steps.map(|step| format!("  {}:\n    {}", step.description, step.command(session.connection)));
    format!("\nNext steps:\n{}", lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use dml_core::Digest;

    use super::*;
    use crate::args::{Args, Command};

    fn notes_for(csv: &str, args: &[&str]) -> Vec<String> {
        let (_, columns) =
            dml_compute::table::read_table(std::io::Cursor::new(csv), Default::default()).unwrap();
        let rows = csv.lines().count() as u64 - 1;
        let dataset = DatasetView {
            id: Digest::of(b""),
            name: None,
            rows,
            bytes: 0,
            columns,
            created_ms: 0,
            replicas: None,
        };
        let args = ["dml", "train", "t.csv", "--target", "y"].iter().chain(args);
        let Some(Command::Train(options)) = Args::parse_from(args).command else { panic!() };
        data_notes(&dataset, &training_request(&options, &dataset).unwrap())
    }

    #[test]
    fn surprising_columns_get_a_note() {
        let table = |stray: &str, y: [&str; 3]| {
            let rows = (1..40).map(|n| format!("{n}.5,{}\n", y[n % 3])).collect::<String>();
            format!("x,y\n{rows}{stray},{}\n", y[0])
        };
        assert_eq!(notes_for(&table("7", ["a", "b", "c"]), &[]), [""; 0]);
        let [stray] = &notes_for(&table("unknown", ["a", "b", "c"]), &[])[..] else { panic!() };
        assert!(
            stray.starts_with("'x' was read as text") && stray.contains(r#""unknown" in row 40"#),
            "{stray}"
        );
        let classes = ["--task", "classification"];
        let local: String =
            (10..50).map(|n| format!("{n}/12/2024;1.{n}4,5;1.0.{};{}\n", n % 9, n % 3)).collect();
        let often = "unknown;-1,5;1.0.1;0\n".repeat(3);
        let [day, number] = &notes_for(&format!("day;x;version;y\n{local}{often}"), &classes)[..] else {
            panic!()
        };
        assert!(day.ends_with("write dates as 2024-12-31, not as '10/12/2024'"), "{day}");
        assert!(number.ends_with("write numbers as 1234.5, not as '-1,5'"), "{number}");
        let [missing] = &notes_for(&table("7", ["a", "b", "None"]), &[])[..] else { panic!() };
        assert!(missing.starts_with("13 of 40 rows have no 'y'"), "{missing}");
        let two = table("7", ["0", "1", "1"]);
        let [hint] = &notes_for(&two, &[])[..] else { panic!() };
        assert!(hint.contains("--task classification"), "{hint}");
        let money: String = (10..90).map(|n| format!("\"${n},{n}0\",{n}%,note {n},{}\n", n % 4)).collect();
        let notes = notes_for(&format!("a,b,c,y\n{money}"), &[]);
        let [dollars, percent, note, few] = &notes[..] else { panic!("{notes:?}") };
        assert!(
            dollars.ends_with("not as '$10,100'") && percent.ends_with("not as '10%'"),
            "{dollars} {percent}"
        );
        assert!(
            note.starts_with("'c' is text")
                && note.ends_with("it is ignored")
                && few.contains("has 4 values"),
            "{note} {few}"
        );
        assert_eq!(notes_for(&two, &classes), [""; 0]);
    }
}
