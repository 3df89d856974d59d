//! Monotone constraints as an option of a training, and the warnings about the hyperparameter.

use dml::{Table, TrainedModel, Trainer, core::rng::uniform, view::TrainingRequest};
use serde_json::{Value, json};

/// Returns rows whose risk rises with `debt`, apart from a dip that an unconstrained model would follow.
fn loans(rows: u64, label: fn(f64) -> Value) -> Vec<Value> {
    let row = |index| {
        let [debt, age, noise] = [1, 2, 3].map(|seed| uniform(seed, index));
        let dip = if (0.5..0.6).contains(&debt) { 0.4 } else { 0.0 };
        json!({"debt": debt, "age": age, "y": label(debt - dip + 0.2 * age + 0.4 * noise)})
    };
    (0..rows).map(row).collect()
}

fn amount(risk: f64) -> Value {
    risk.into()
}

/// The rarer class is the first in sorted order.
fn verdict(risk: f64) -> Value {
    if risk > 0.9 { "bad" } else { "good" }.into()
}

fn train(rows: &[Value], mut request: Value) -> Result<TrainedModel, String> {
    request["dataset"] = "".into();
    request["target"] = "y".into();
    let request: TrainingRequest = serde_json::from_value(request).unwrap();
    Trainer::new(&request).train(Table::from_rows(rows)).map_err(|error| error.to_string())
}

/// Returns the prediction, or the probability of the first class, for rising debts.
fn curve(model: &TrainedModel) -> Vec<f64> {
    let grid = (0..=100).map(|debt| json!({"debt": f64::from(debt) / 100.0, "age": 0.5}));
    let predictions = model.predict(Table::from_rows(grid)).unwrap();
    match predictions.probabilities() {
        Ok(probabilities) => probabilities.column(0).to_vec(),
        Err(_) => predictions.values().unwrap().to_vec(),
    }
}

fn warnings(model: &TrainedModel) -> Vec<&str> {
    model.notes().iter().map(|note| note.code.as_str()).filter(|code| code.starts_with("monotone")).collect()
}

fn booster(params: Value) -> Value {
    json!({"kind": "gradient_boosting", "params": params})
}

#[test]
fn the_delivered_model_obeys_the_option_at_every_effort() {
    for (rows, mut request) in [
        (loans(700, verdict), json!({"budget": 0.2})),
        (loans(300, verdict), json!({"effort": "fast"})),
        (loans(300, amount), json!({"effort": "best", "metric": "mae"})),
    ] {
        request["monotone"] = json!({"Debt": "up"});
        let model = train(&rows, request).unwrap();
        let curve = curve(&model);
        assert!(curve.is_sorted() && curve[100] > curve[0] + 0.5, "{curve:?}");
        assert_eq!(warnings(&model), [""; 0]);
    }
    assert!(!curve(&train(&loans(300, amount), json!({"effort": "fast"})).unwrap()).is_sorted());
}

#[test]
fn the_direction_follows_the_positive_class() {
    let rows = loans(300, verdict);
    let curves = [("bad", "up"), ("good", "down")].map(|(positive, direction)| {
        curve(
            &train(&rows, json!({"effort": "fast", "positive": positive, "monotone": {"debt": direction}}))
                .unwrap(),
        )
    });
    assert_eq!(curves[0], curves[1]);
}

#[test]
fn the_hyperparameter_keeps_its_meaning_and_warns_where_it_misleads() {
    let rows = loans(300, verdict);
    let models = json!([booster(json!({"monotone.debt": -1}))]);
    let reversed = train(&rows, json!({"models": models})).unwrap();
    assert!(curve(&reversed).is_sorted());
    assert_eq!(warnings(&reversed), ["monotone-other-class"]);
    assert_eq!(warnings(&train(&rows, json!({"models": models, "positive": "good"})).unwrap()), [""; 0]);

    let rows = loans(300, amount);
    let contest = |sign: i64, effort: &str| {
        let stump = json!({"kind": "decision_tree", "params": {"max_depth": 1}});
        let models = json!([booster(json!({"monotone.debt": sign})), stump]);
        warnings(&train(&rows, json!({"models": models, "effort": effort})).unwrap()).join(" ")
    };
    assert_eq!(contest(1, "fast"), "");
    assert_eq!(contest(-1, "fast"), "monotone-not-delivered");
    assert_eq!(contest(1, "best"), "monotone-not-delivered");
}

#[test]
fn what_cannot_obey_a_constraint_is_refused() {
    let rows = loans(100, amount);
    let pair = json!([booster(json!({})), booster(json!({"max_leaves": 4}))]);
    for (mut request, reason) in [
        (json!({"models": [{"kind": "ridge"}]}), "ridge cannot obey"),
        (json!({"models": [booster(json!({"monotone.debt": -1}))]}), "contradicts"),
        (json!({"models": pair, "ensemble": {"method": "stacking"}}), "if it stacks"),
        (json!({"features": ["age"]}), "names no feature"),
    ] {
        request["monotone"] = json!({"debt": "up"});
        let error = train(&rows, request).err().unwrap();
        assert!(error.contains(reason), "{error}");
    }
    let three_classes = loans(100, |risk| format!("grade {}", (2.0 * risk) as i64).into());
    let error = train(&three_classes, json!({"monotone": {"debt": "up"}})).err().unwrap();
    assert!(error.contains("two classes"), "{error}");
}
