//! Trains every exportable algorithm and two ensembles on several tables, and writes test cases for checking the
//! ONNX files with another runtime.
//!
//! Run it with `cargo run -p dml-compute --example onnx_cases -- OUT [DIAMONDS.csv]`.
//!
//! Each directory in OUT has `model.onnx`, `inputs.csv` and `expected.csv`. The inputs are 1,000 rows: those
//! of the table, then repeats with missing values, unseen categories and outliers. The expected values are
//! the native model's predictions.

use std::{
    collections::BTreeSet,
    error::Error,
    fs,
    io::Cursor,
    path::{Path, PathBuf},
    sync::Arc,
};

use arrow_array::RecordBatch;
use dml_compute::{
    Algorithm, Domain, Engine, MemoryInputs, Model, Registry, WorkError,
    engine::{check_problem, shape},
    table,
};
use dml_core::{Dataset, Digest, JobSpec, Method, Params, Recipe, Split, Task, Value, Work, rng};

/// Number of rows to predict.
const ROWS: usize = 1000;
/// Number of rows of a large table to train on.
const TRAINING_ROWS: usize = 3000;

/// The table that has every kind of derived feature.
const DERIVED_TABLE: &str = "derived";

/// The targets of the generated tables. As features, they would leave the derived ones nothing to explain.
const TARGETS: &[&str] = &["y", "label", "is_high"];

type ExampleResult<T> = Result<T, Box<dyn Error>>;

fn main() -> ExampleResult<()> {
    let mut arguments = std::env::args_os().skip(1).map(PathBuf::from);
    let out = arguments.next().ok_or("usage: onnx_cases OUT [DIAMONDS.csv]")?;
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("../data");
    let penguins = fs::read(data.join("penguins.csv"))?;
    let houses = fs::read(data.join("houses.csv"))?;
    use Task::{Classification, Regression};
    let mut tables = vec![
        ("penguins", penguins, vec![("species", Classification), ("body_mass_g", Regression)]),
        ("houses", houses, vec![("price", Regression), ("prefer", Classification)]),
        ("odd", edge_case_table(), vec![("y", Regression), ("label", Classification)]),
        (
            DERIVED_TABLE,
            derived_table(),
            vec![("y", Regression), ("label", Classification), ("is_high", Classification)],
        ),
    ];
    if let Some(path) = arguments.next() {
        let diamonds = first_lines(&fs::read(path)?, TRAINING_ROWS + 1);
        tables.push(("diamonds", diamonds, vec![("price", Regression), ("cut", Classification)]));
    }
    let engine = Engine::new(Registry::default());
    let mut covered = BTreeSet::new();
    for (table, csv, targets) in &tables {
        for (target, task) in targets {
            let is_derived = *table == DERIVED_TABLE;
            let excluded = if is_derived { TARGETS } else { &[] };
            let fixture = Fixture::new(&engine, csv, *task, target, excluded, Recipe::default())?;
            if is_derived {
                fixture.write_recipe_options(&out, &format!("{table}-{target}"))?;
            }
            fixture.write_ensembles(&out, &format!("{table}-{target}"))?;
            for kind in engine.registry().algorithms() {
                if !kind.tasks.contains(task) || !kind.exportable.contains(&"onnx") {
                    continue;
                }
                for (name, params) in settings(&kind, *table == "penguins") {
                    // Skip invalid combinations, such as balanced class weights for regression.
                    if engine.registry().check(kind.name, *task, &params).is_err() {
                        continue;
                    }
                    let directory = out.join(format!("{table}-{target}-{name}"));
                    match fixture.fit(kind.name, &params).and_then(|model| fixture.write(&model, &directory))
                    {
                        Ok(()) => covered.insert(kind.name),
                        // Some algorithms reject some tables.
                        Err(error) => match error.downcast_ref() {
                            Some(WorkError::Input(why)) => {
                                report(&format!("{table}-{target}-{name} skipped: {why}"));
                                false
                            }
                            _ => return Err(format!("{}: {error}", directory.display()).into()),
                        },
                    };
                }
            }
        }
    }
    write_generated_features(&engine, &out)?;
    write_codes(&engine, &out)?;
    write_local_times(&engine, &out)?;
    write_text_models(&engine, &out)?;
    let kinds = engine.registry().algorithms();
    let missed =
        kinds.iter().filter(|kind| kind.exportable.contains(&"onnx") && !covered.contains(kind.name));
    let missed: Vec<_> = missed.map(|kind| kind.name).collect();
    if missed.is_empty() { Ok(()) } else { Err(format!("no test case covers {}", missed.join(", ")).into()) }
}

/// Writes models with sparse crosses and with fallbacks. Some integer codes are negative.
fn write_codes(engine: &Engine, out: &Path) -> ExampleResult<()> {
    let mut text = String::from("user,item_id,flag,shop,y,label\n");
    for row in 0..900 {
        let pair = rng::below(3, row, 150);
        let [user, item, y] = [4, 5, 6].map(|seed| rng::below(seed, pair, 60) as i64);
        let flag = row % 3 == 0;
        let shop = ["north", "south", ""][rng::below(7, row, 3) as usize];
        text.push_str(&format!("u{user},{},{flag},{shop},{y},c{}\n", (item - 30) * 99_999_989, y / 20));
    }
    let crosses = Params([("category_crosses".into(), Value::Int(4))].into());
    for (target, task, linear) in
        [("y", Task::Regression, "ridge"), ("label", Task::Classification, "logistic")]
    {
        let fixture = Fixture::new(engine, text.as_bytes(), task, target, TARGETS, Recipe::default())?;
        let model = fixture.fit("gradient_boosting", &crosses)?;
        if !model.pipeline.names().iter().any(|name| name.starts_with("count(") && name.contains(", ")) {
            return Err(format!("the model of {target} has no sparse cross").into());
        }
        let has_fallback = serde_json::to_value(&model.pipeline)?["sections"]["code_fallbacks"].is_array();
        if task == Task::Classification && !has_fallback {
            return Err(format!("the model of {target} has no fallback for new codes").into());
        }
        fixture.write(&model, &out.join(format!("codes-{target}")))?;
        fixture.write(
            &fixture.fit(linear, &Params::default())?,
            &out.join(format!("codes-{target}-{linear}")),
        )?;
    }
    Ok(())
}

/// Writes boosted models with every kind of generated feature. Some rows divide by zero.
fn write_generated_features(engine: &Engine, out: &Path) -> ExampleResult<()> {
    let mut text = String::from("a,b,flag,region,price,code,debt,income,y,label\n");
    for row in 0..800 {
        let draw = |column: u64, n: u64| rng::below(rng::draw(7, row), column, n);
        let [a, b, flag, region] = [draw(0, 3), draw(1, 4), draw(2, 2), draw(3, 25)];
        let [markup, code, debt, income] = [draw(4, 20), draw(5, 80), draw(6, 40), draw(7, 40)];
        let y = 12 * ((a + b + flag) % 2) + markup + rng::below(1, code, 20) + debt.abs_diff(income);
        let price = 1000 * region + markup;
        let flag = flag == 1;
        let label = (y / 15).clamp(1, 3);
        text.push_str(&format!("a{a},b{b},{flag},{region}.5,{price},{code},{debt},{income},{y},c{label}\n"));
    }
    let names = [
        "arithmetic_features",
        "category_crosses",
        "group_statistics",
        "integer_categories",
        "one_hot_max_size",
    ];
    let params = Params(names.map(|name| (name.to_string(), Value::Int(16))).into());
    for (target, task) in [("y", Task::Regression), ("label", Task::Classification)] {
        let fixture = Fixture::new(engine, text.as_bytes(), task, target, TARGETS, Recipe::default())?;
        let model = fixture.fit("gradient_boosting", &params)?;
        let columns = model.pipeline.names().join(" ");
        for kind in ["difference(", "ratio(", "target(", "deviation(", "code_0("] {
            if task == Task::Regression && !columns.contains(kind) {
                return Err(format!("no generated column starts with {kind}: {columns}").into());
            }
        }
        fixture.write(&model, &out.join(format!("generated-{target}")))?;
    }
    Ok(())
}

/// Writes text models of two columns, in several scripts, and their ensemble with a model of word features.
fn write_text_models(engine: &Engine, out: &Path) -> ExampleResult<()> {
    let long = "long-".repeat(60);
    let words =
        ["refund", "Refund!", "RÉFUND", "карта", "Карта,", "東京。", "退款请", "$5", "🙂", "a\\b]", &long];
    let mut text = String::from("title,x,body,y,label\n");
    for row in 0..600 {
        let draw = |column: u64, n: usize| rng::below(rng::draw(8, row), column, n as u64) as usize;
        let chosen = Vec::from_iter((0..7).map(|at| words[draw(at, words.len())]));
        let title = if row % 9 == 0 { String::new() } else { format!("Review {}", chosen[..3].join(" ")) };
        let x = draw(7, 4);
        let y = x + draw(0, words.len()) + draw(4, words.len());
        text.push_str(&format!("\"{title}\",{x},\"{}\",{y},c{}\n", chosen[3..].join("\t"), y % 6));
    }
    for (target, task) in [("y", Task::Regression), ("label", Task::Classification)] {
        let fixture = Fixture::new(engine, text.as_bytes(), task, target, TARGETS, Recipe::default())?;
        let chars = fixture.fit("text_linear", &Params::default())?;
        if !["title:ngrams=0", "body:ngrams=0"]
            .iter()
            .all(|name| chars.pipeline.names().contains(&name.to_string()))
        {
            return Err("a text column has no n-grams".into());
        }
        let words =
            fixture.fit("text_linear", &Params([("char_ngrams".into(), Value::Bool(false))].into()))?;
        let tree = fixture.fit("decision_tree", &Params::default())?;
        let ensemble = Model::ensemble(Method::Stacking, &[(&chars, 0.5), (&words, 0.3), (&tree, 0.2)])?;
        fixture.write(&chars, &out.join(format!("text-{target}")))?;
        if task == Task::Regression {
            let recipe = Recipe { metric: Some("poisson_deviance".into()), ..Recipe::default() };
            let counts = Fixture::new(engine, text.as_bytes(), task, target, TARGETS, recipe)?;
            counts.write(&counts.fit("text_linear", &Params::default())?, &out.join("text-poisson"))?;
        }
        fixture.write(&ensemble, &out.join(format!("text-{target}-ensemble")))?;
    }
    Ok(())
}

#[expect(clippy::print_stdout, reason = "the example reports skipped cases on stdout")]
fn report(text: &str) {
    println!("{text}");
}

/// Returns the hyperparameters to try: the defaults and, if `all` is set, each non-default value of every
/// boolean or choice.
fn settings(kind: &Algorithm, all: bool) -> Vec<(String, Params)> {
    let mut settings = vec![(kind.name.to_string(), Params::default())];
    for param in kind.params.iter().filter(|_| all) {
        let values: Vec<Value> = match &param.domain {
            Domain::Bool { default } => vec![Value::Bool(!default)],
            Domain::Choice { default, choices } => {
                let others = choices.iter().filter(|choice| *choice != default);
                others.map(|choice| Value::Text((*choice).into())).collect()
            }
            Domain::Float { .. } | Domain::Int { .. } => Vec::new(),
        };
        for value in values {
            let name = format!("{}-{}-{value}", kind.name, param.name);
            settings.push((name, Params([(param.name.to_string(), value)].into())));
        }
    }
    settings
}

/// A prepared dataset and learning problem.
struct Fixture<'a> {
    engine: &'a Engine,
    inputs: MemoryInputs,
    dataset: Arc<Dataset>,
    problem: dml_core::job::LearningProblem,
    recipe: Recipe,
    prepared: Digest,
    rows: Vec<serde_json::Map<String, serde_json::Value>>,
}

impl<'a> Fixture<'a> {
    fn new(
        engine: &'a Engine,
        csv: &[u8],
        task: Task,
        target: &str,
        excluded: &[&str],
        recipe: Recipe,
    ) -> ExampleResult<Self> {
        let mut inputs = MemoryInputs::default();
        let (chunks, columns) = table::read_table(Cursor::new(csv), table::Limits::default())?;
        let [batch] = &chunks[..] else { return Err("the table must have exactly one chunk".into()) };
        let dataset = inputs.put_table(&chunks, columns);
        let mut problem = check_problem(&dataset, task, target, None)?;
        problem.features.retain(|name| !excluded.contains(&name.as_str()));
        let prepared = inputs.put(engine.prepare(&problem, &recipe, Split::All, &inputs)?);
        let mut rows = perturbed(table::to_json_rows(batch));
        rows.iter_mut().for_each(|row| row.retain(|name, _| problem.features.contains(name)));
        Ok(Self { engine, inputs, dataset, problem, recipe, prepared, rows })
    }

    fn fit(&self, kind: &str, params: &Params) -> ExampleResult<Model> {
        let registry = self.engine.registry();
        let params = registry.check(kind, self.problem.task, params)?;
        let params = self.recipe.apply(&params);
        let plan = self.engine.plan_fit(kind, &params, &shape(&self.dataset, &self.problem))?;
        let problem = self.problem.clone();
        let prepared = self.prepared;
        let work =
            Work::Fit { problem, split: Split::All, prepared, kind: kind.into(), params, seed: 5, bag: None };
        let job = JobSpec { parent: None, role: "fit".into(), work, plan };
        Ok(Model::from_bytes(&self.engine.run(&job, &self.inputs)?)?)
    }

    /// Writes a vote and a weighted mean of members that differ in their preprocessing.
    fn write_ensembles(&self, out: &Path, prefix: &str) -> ExampleResult<()> {
        let linear = if self.problem.task == Task::Regression { "ridge" } else { "logistic" };
        let linear = self.fit(linear, &Params::default())?;
        let tree = self.fit("decision_tree", &Params::default())?;
        let boosted = self.fit("gradient_boosting", &Params::default())?;
        for method in [Method::Voting, Method::Stacking] {
            let model = Model::ensemble(method, &[(&linear, 0.4), (&tree, 0.25), (&boosted, 0.35)])?;
            self.write(&model, &out.join(format!("{prefix}-ensemble-{}", method.name())))?;
        }
        if self.problem.task == Task::Regression {
            // About half of the penguins are lighter.
            let mut floored = linear.clone();
            let mut pipeline = serde_json::to_value(&floored.pipeline)?;
            pipeline["sections"] = serde_json::json!({"min_prediction": 4200.0, "max_prediction": 5000.0});
            floored.pipeline = serde_json::from_value(pipeline)?;
            let model = Model::ensemble(Method::Stacking, &[(&floored, 0.5), (&boosted, 0.5)])?;
            self.write(&model, &out.join(format!("{prefix}-ensemble-floored")))?;
        }
        if self.problem.task == Task::Classification {
            let mut model = Model::ensemble(Method::Stacking, &[(&linear, 0.5), (&boosted, 0.5)])?;
            let mut pipeline = serde_json::to_value(&model.pipeline)?;
            pipeline["sections"] = serde_json::json!({"temperature": {"exponent": 1.35}});
            model.pipeline = serde_json::from_value(pipeline)?;
            self.write(&model, &out.join(format!("{prefix}-ensemble-calibrated")))?;
            let mut pipeline = serde_json::to_value(&model.pipeline)?;
            let weights = Vec::from_iter((1..=model.classes.len()).map(|class| (class * class) as f64));
            pipeline["sections"]["decision_weights"] = weights.into();
            model.pipeline = serde_json::from_value(pipeline)?;
            self.write(&model, &out.join(format!("{prefix}-ensemble-decision-weights")))?;
        }
        Ok(())
    }

    /// Writes each boosting objective of a regression, or thresholds for both classes of a binary target.
    fn write_recipe_options(&self, out: &Path, prefix: &str) -> ExampleResult<()> {
        if self.problem.task == Task::Regression {
            for objective in ["absolute_error", "huber", "quantile", "poisson", "tweedie"] {
                let params = Params([("objective".into(), Value::Text(objective.into()))].into());
                self.write(
                    &self.fit("gradient_boosting", &params)?,
                    &out.join(format!("{prefix}-{objective}")),
                )?;
            }
            for objective in ["squared_error", "squared_log_error"] {
                let params = [
                    ("objective".into(), Value::Text(objective.into())),
                    ("linear_trend".into(), Value::Bool(true)),
                ];
                let model = self.fit("gradient_boosting", &Params(params.into()))?;
                self.write(&model, &out.join(format!("{prefix}-trend-{objective}")))?;
            }
            return Ok(());
        }
        let linear = self.fit("logistic", &Params::default())?;
        if linear.classes.len() != 2 {
            return Ok(());
        }
        let boosted = self.fit("gradient_boosting", &Params::default())?;
        let ensemble = Model::ensemble(Method::Averaging, &[(&linear, 0.5), (&boosted, 0.5)])?;
        for (model, positive) in [(&linear, "false"), (&boosted, "true"), (&ensemble, "true")] {
            let directory = out.join(format!("{prefix}-{}-threshold", model.kind));
            self.write(&model.clone().with_threshold(0.2, Some(positive))?, &directory)?;
        }
        Ok(())
    }

    fn write(&self, model: &Model, directory: &Path) -> ExampleResult<()> {
        let registry = self.engine.registry();
        let bytes = model.to_bytes();
        let inputs = table::from_json_rows(&self.rows, &model.inputs())?;
        fs::create_dir_all(directory)?;
        fs::write(directory.join("model.onnx"), model.to_onnx(registry, &Digest::of(&bytes).to_string())?)?;
        fs::write(directory.join("inputs.csv"), csv(&inputs))?;
        fs::write(directory.join("expected.csv"), csv(&model.predict(registry, &inputs)?))?;
        Ok(())
    }
}

/// Writes models whose calendar parts are those of a zone with daylight saving, and of one with a single offset.
fn write_local_times(engine: &Engine, out: &Path) -> ExampleResult<()> {
    let mut csv = String::from("at,x,y\n");
    // Daylight saving in New York ends on November 5, at 6:00 in UTC.
    for hour in 0..720 {
        csv += &format!("2023-11-{:02}T{:02}:00:00,{},{}.5\n", 1 + hour / 24, hour % 24, hour % 7, hour % 24);
    }
    for (name, zone) in [("new-york", "America/New_York"), ("fixed", "Etc/GMT-3")] {
        let recipe = Recipe { timezone: Some(zone.into()), ..Recipe::default() };
        let fixture = Fixture::new(engine, csv.as_bytes(), Task::Regression, "y", TARGETS, recipe)?;
        for kind in ["ridge", "gradient_boosting"] {
            fixture
                .write(&fixture.fit(kind, &Params::default())?, &out.join(format!("zone-{name}-{kind}")))?;
        }
    }
    Ok(())
}

fn csv(batch: &RecordBatch) -> Vec<u8> {
    let mut text = Vec::new();
    table::write_csv(batch, true, &mut text);
    text
}

fn first_lines(text: &[u8], count: usize) -> Vec<u8> {
    text.split_inclusive(|byte| *byte == b'\n').take(count).flatten().copied().collect()
}

const ODD_TEXTS: [&str; 7] = [
    "N/A",
    "...",
    "gOOD",
    "(GOOD)/Bad\tgood\r\nbad",
    "été ÉTÉ Été",
    "good\u{a0}bad 東京",
    "good  good,,good!? .",
];
const ODD_DATES: [&str; 7] =
    ["1969-12-31", "1970-01-01", "1900-03-01", "2000-02-29", "2100-02-28", "0001-01-01", "9999-12-31"];

/// Repeats the rows up to `ROWS`. In the repeats, one value in ten is missing, unseen or an outlier.
fn perturbed<V: Into<serde_json::Value>>(rows: Vec<V>) -> Vec<serde_json::Map<String, serde_json::Value>> {
    let rows: Vec<_> = rows.into_iter().filter_map(|row| row.into().as_object().cloned()).collect();
    let alter = |i: usize| {
        let mut row = rows[i % rows.len()].clone();
        if i < rows.len() {
            return row;
        }
        for (j, value) in row.values_mut().enumerate() {
            match rng::below(rng::draw(9, i as u64), j as u64, 20) {
                0 => *value = serde_json::Value::Null,
                1 => match value.as_f64() {
                    Some(number) => *value = (number.trunc() * 100.0 - 7.0).into(),
                    None if value.is_string() && !is_date(value) => *value = "never seen: \"é\", 東".into(),
                    None => {}
                },
                2 if value.as_str().is_some_and(|text| text.starts_with("Review")) => {
                    *value = ODD_TEXTS[i % ODD_TEXTS.len()].into();
                }
                2 if value.as_str().is_some_and(|text| text.starts_with("19")) => {
                    *value = ODD_DATES[i % ODD_DATES.len()].into();
                }
                _ => {}
            }
        }
        row
    };
    (0..ROWS).map(alter).collect()
}

fn is_date(value: &serde_json::Value) -> bool {
    value.as_str().is_some_and(|text| text.starts_with("19") || text.starts_with("20"))
}

/// Generates a table with every column type, names that could collide with generated ones, missing values,
/// and more categories than get their own column or code.
fn edge_case_table() -> Vec<u8> {
    let mut text = String::from(
        "\"größe (m²), \"\"netto\"\"\",prediction,v1,label_,probabilities,is new,seen,at,town,same,id,Concat_0,y,label\n",
    );
    let draw = |row: u64, column: u64, n: u64| rng::below(rng::draw(4, row), column, n);
    for row in 0..700 {
        let sometimes_missing =
            |column: u64, value: String| if draw(row, 50 + column, 15) == 0 { String::new() } else { value };
        let size = draw(row, 0, 1000) as f64 / 8.0;
        let town = draw(row, 4, 300).min(draw(row, 5, 300));
        let new = draw(row, 1, 2) == 1;
        let day = 1 + draw(row, 2, 28);
        let month = 1 + draw(row, 3, 12);
        let y = size + town as f64 + if new { 40.0 } else { 0.0 } + month as f64;
        let cells = [
            sometimes_missing(0, size.to_string()),
            sometimes_missing(1, format!("{}e3", draw(row, 6, 100))),
            sometimes_missing(2, draw(row, 7, 3).to_string()),
            sometimes_missing(3, ["a b", "A b", "\"c,\"\"d\"\"\""][draw(row, 8, 3) as usize].into()),
            sometimes_missing(4, draw(row, 9, 2).to_string()),
            sometimes_missing(5, new.to_string()),
            sometimes_missing(6, format!("20{:02}-{month:02}-{day:02}", draw(row, 10, 25))),
            sometimes_missing(7, format!("2024-{month:02}-{day:02}T0{}:15:00.250", draw(row, 11, 9))),
            sometimes_missing(8, format!("town {town}")),
            "constant".into(),
            format!("row {row}"),
            sometimes_missing(9, (draw(row, 12, 50) as f64 * -1e-6).to_string()),
            y.to_string(),
            ["10", "9", "-1"][(y / 150.0) as usize % 3].into(),
        ];
        text.push_str(&format!("{}\n", cells.join(",")));
    }
    text.into_bytes()
}

/// Generates a table for the derived features: dates around 1970, repeated times, many categories and free text.
fn derived_table() -> Vec<u8> {
    const WORDS: [&str; 12] =
        ["good", "Good", "GOOD!", "bad.", "(bad)", "été", "Été", "東京", "iPhone", "a/b", "don't", "NA"];
    let mut text = String::from("day,x,at,shop,review,row_id,y,label,is_high\n");
    let draw = |row: u64, column: u64, n: u64| rng::below(rng::draw(6, row), column, n);
    let first_day = chrono::NaiveDate::from_ymd_opt(1968, 1, 1).unwrap_or_default();
    for row in 0..800 {
        let sometimes_missing =
            |column: u64, value: String| if draw(row, 50 + column, 15) == 0 { String::new() } else { value };
        // Day 59 is a leap day.
        let day = if row % 50 == 0 { 59 } else { draw(row, 0, 1500) };
        let event_day = 700 + draw(row, 1, 60);
        let hour = 11 * draw(row, 2, 3);
        let shop = draw(row, 3, 200).min(draw(row, 4, 200)) * u64::from(row % 5 > 0);
        let words: Vec<_> = (0..draw(row, 5, 7)).map(|at| WORDS[draw(row, 10 + at, 12) as usize]).collect();
        let praise = words.iter().filter(|word| word.to_lowercase().starts_with("good")).count() as u64;
        let y =
            3 * u64::from(day % 7 >= 5) + draw(event_day, 6, 4) + hour / 11 + draw(shop, 7, 5) + 2 * praise;
        let cells = [
            sometimes_missing(0, (first_day + chrono::Days::new(day)).to_string()),
            draw(row, 8, 100).to_string(),
            sometimes_missing(1, format!("{}T{hour:02}:59:59.999", first_day + chrono::Days::new(event_day))),
            sometimes_missing(2, format!("shöp-{shop}")),
            sometimes_missing(3, format!("\"Review {}, no. {}\"", words.join(" "), draw(row, 9, 40))),
            (7 * row).to_string(),
            y.to_string(),
            ["low", "middle", "high"][(y as usize / 5).min(2)].into(),
            (y > 7).to_string(),
        ];
        text.push_str(&format!("{}\n", cells.join(",")));
    }
    text.into_bytes()
}
