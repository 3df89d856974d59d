//! The linear model of n-grams, by itself and in the portfolio.

use dml::{
    Table, TrainedModel, Trainer,
    compute::{Model, Scores, table::from_json_rows},
    core::{
        Method,
        rng::{below, draw, uniform},
    },
    view::TrainingRequest,
};
use serde_json::{Value, json};

fn try_train(rows: &[Value], mut request: Value) -> Result<TrainedModel, String> {
    request["dataset"] = "".into();
    request["target"] = "y".into();
    let request: TrainingRequest = serde_json::from_value(request).unwrap();
    Trainer::new(&request).train(Table::from_rows(rows)).map_err(|error| error.to_string())
}

fn train(rows: &[Value], request: Value) -> TrainedModel {
    try_train(rows, request).unwrap()
}

fn named() -> Value {
    json!({"models": [{"kind": "text_linear"}]})
}

fn latin(word: u64) -> String {
    (0..7).map(|at| char::from(b'a' + below(word, at, 26) as u8)).chain([' ']).collect()
}

fn chinese(word: u64) -> String {
    (0..2).filter_map(|at| char::from_u32(0x4e00 + below(word, at, 3000) as u32)).collect()
}

/// Replaces one letter of a word with a digit.
fn misspelled(word: u64) -> String {
    let mut text = latin(word);
    text.replace_range(5..6, "7");
    text
}

/// Returns messages in which three common words alternate with three of the four words of their class.
fn messages(rows: std::ops::Range<u64>, classes: u64, spell: fn(u64) -> String) -> Vec<Value> {
    let message = |row: u64| {
        let class = row % classes;
        let word = |at: u64| match at % 2 {
            0 => below(draw(1, row), at, 50),
            _ => 100 + 4 * class + below(draw(1, row), at, 4),
        };
        json!({"text": (0..6).map(word).map(spell).collect::<String>(), "y": format!("team {class}")})
    };
    rows.map(message).collect()
}

fn accuracy(model: &TrainedModel, rows: &[Value]) -> f64 {
    let predictions = model.predict(Table::from_rows(rows)).unwrap();
    let hits = predictions.labels().unwrap().into_iter().zip(rows).filter(|(label, row)| row["y"] == *label);
    hits.count() as f64 / rows.len() as f64
}

#[test]
fn every_portfolio_routes_messages_to_many_classes() {
    for (rows, classes, effort) in
        [(700, 30, "default"), (300, 15, "fast"), (200, 6, "best"), (45, 3, "default")]
    {
        let model = train(&messages(0..rows, classes, latin), json!({"effort": effort}));
        let found = accuracy(&model, &messages(5000..5300, classes, latin));
        assert!(found > 0.9, "{rows} rows: {found}");
        if classes > 3 {
            let mut kinds =
                Vec::from_iter(model.model().member_params().unwrap().into_iter().map(|(kind, _)| kind));
            kinds.push(model.model().kind.clone());
            assert!(kinds.iter().all(|kind| kind == "text_linear" || kind == "ensemble"), "{kinds:?}");
        }
    }
}

#[test]
fn a_repeated_id_beside_a_text_is_used() {
    let mut rows = messages(0..1000, 1, latin);
    for (index, row) in (0..).zip(&mut rows) {
        let product = below(5, index, 80);
        row["product_id"] = (1000 * product).into();
        row["y"] = format!("team {}", product / 8 % 5).into();
    }
    assert!(accuracy(&train(&rows, json!({"effort": "fast"})), &rows) > 0.9);
}

#[test]
fn scripts_without_spaces_are_free_text() {
    let model = train(&messages(0..300, 10, chinese), json!({}));
    assert!(accuracy(&model, &messages(5000..5200, 10, chinese)) > 0.9);
    assert!(model.notes().iter().any(|note| note.code == "text-column"));
}

#[test]
fn character_ngrams_recognize_typos() {
    let rows = messages(0..300, 10, latin);
    let typos = messages(5000..5200, 10, misspelled);
    assert!(accuracy(&train(&rows, named()), &typos) > 0.9);
    let only_words = json!({"models": [{"kind": "text_linear", "params": {"char_ngrams": false}}]});
    assert!(accuracy(&train(&rows, only_words), &typos) < 0.3);
}

#[test]
fn probabilities_are_calibrated_and_fall_back_to_the_prior() {
    let mut rows = messages(0..2000, 4, latin);
    for (index, row) in (0..).zip(&mut rows).filter(|(index, _)| uniform(2, *index) < 0.4) {
        row["y"] = format!("team {}", below(3, index, 4)).into();
    }
    let model = train(&rows, named());
    let predictions = model.predict(Table::from_rows(messages(5000..5400, 4, latin))).unwrap();
    let probabilities = predictions.probabilities().unwrap();
    let mean = (0..400).map(|row| probabilities[[row, row % 4]]).sum::<f64>() / 400.0;
    assert!((mean - 0.7).abs() < 0.08, "{mean}");

    let unknown = [json!({"text": null}), json!({"text": "N/A"}), json!({"text": "Привет!"})];
    let predictions = model.predict(Table::from_rows(unknown)).unwrap();
    let probabilities = predictions.probabilities().unwrap();
    assert!(probabilities.iter().all(|p| (p - 0.25).abs() < 0.12), "{probabilities}");
}

#[test]
fn a_regression_has_weights_other_columns_and_contributions() {
    // Every third row has a contrary target, and almost no weight.
    let rows = Vec::from_iter((0..).zip(messages(0..900, 2, latin)).map(|(index, mut row): (u64, Value)| {
        let x = uniform(4, index);
        let (sign, weight) = if index % 3 == 0 { (-1.0, 0.001) } else { (1.0, 1.0) };
        row["x"] = x.into();
        row["w"] = weight.into();
        row["y"] = (sign * (10.0 * (index % 2) as f64 + 6.0 * x)).into();
        row
    }));
    let mut request = named();
    request["weight"] = "w".into();
    let model = train(&rows, request);
    let new = Vec::from_iter(
        messages(5000..5020, 2, latin).iter().map(|row| json!({"text": row["text"], "x": 1.0})),
    );
    let objects = Vec::from_iter(new.iter().map(|row| row.as_object().unwrap().clone()));
    let batch = from_json_rows(&objects, &model.model().inputs()).unwrap();
    let explanation = model.predictor().explain(&batch).unwrap();
    let [text, x] =
        ["text", "x"].map(|name| explanation.features.iter().position(|found| found == name).unwrap());
    let predictions = model.predict(Table::from_rows(&new)).unwrap();
    for (row, predicted) in predictions.values().unwrap().iter().enumerate() {
        let contributions = explanation.contributions.row(row);
        let effect = if row % 2 == 0 { -5.0 } else { 5.0 };
        assert!((explanation.base[row] + contributions.sum() - predicted).abs() < 1e-9);
        assert!((contributions[text] - effect).abs() < 3.5, "{contributions}");
        assert!((contributions[x] - 3.0).abs() < 0.7, "{contributions}");
    }
}

#[test]
fn a_deviance_makes_the_effects_multiply() {
    // Squared error would add the effects, and predict a negative amount for the first class at a low `x`.
    let mean = |index: u64, x: f64| 1000.0 * (2.0 * (index % 2) as f64 + 3.0 * x).exp();
    let rows =
        Vec::from_iter((0..).zip(messages(0..1500, 2, latin)).map(|(index, mut row): (u64, Value)| {
            let x = uniform(4, index);
            row["x"] = x.into();
            row["y"] = (mean(index, x) * (0.8 + 0.4 * uniform(5, index))).into();
            row
        }));
    for metric in ["poisson_deviance", "tweedie_deviance=1.3", "gamma_deviance"] {
        let mut request = named();
        request["metric"] = metric.into();
        let model = train(&rows, request);
        assert_eq!(model.predictor().min_prediction(), Some(0.0));
        for x in [0.1, 0.9] {
            let texts = messages(5000..5040, 2, latin);
            let new = Vec::from_iter(texts.iter().map(|row| json!({"text": row["text"], "x": x})));
            let objects = Vec::from_iter(new.iter().map(|row| row.as_object().unwrap().clone()));
            let batch = from_json_rows(&objects, &model.model().inputs()).unwrap();
            let explanation = model.predictor().explain(&batch).unwrap();
            let predictions = model.predict(Table::from_rows(&new)).unwrap();
            let mut bias = [0.0; 2];
            for (row, predicted) in predictions.values().unwrap().iter().enumerate() {
                let explained = explanation.base[row] + explanation.contributions.row(row).sum();
                assert!((explained - predicted.ln()).abs() < 1e-9);
                bias[row % 2] += (predicted / mean(row as u64, x)).ln() / 20.0;
            }
            assert!(bias.iter().all(|bias| bias.abs() < 0.4), "{metric} at {x}: {bias:?}");
        }
    }
}

/// Returns reviews whose rating rises by 10 with "superb" and falls by 4 with "broken", among words without an effect.
fn reviews(rows: std::ops::Range<u64>) -> Vec<Value> {
    let review = |row: u64| {
        // With a fixed number of other words, a tree could read the two words from the text's length.
        let others = 0..3 + below(2, row, 7);
        let mut text: String = others.map(|at| latin(below(draw(1, row), at, 50))).collect();
        let mut rating = uniform(3, row);
        for (word, effect, seed) in [("superb ", 10.0, 7), ("broken ", -4.0, 8)] {
            if uniform(seed, row) < 0.5 {
                text.push_str(word);
                rating += effect;
            }
        }
        json!({"x": uniform(4, row), "text": text.trim_end(), "y": rating})
    };
    rows.map(review).collect()
}

fn batch_of(model: &TrainedModel, texts: &[Option<&str>]) -> arrow_array::RecordBatch {
    let object = |text: &Option<&str>| json!({"x": 0.5, "text": text}).as_object().unwrap().clone();
    from_json_rows(&Vec::from_iter(texts.iter().map(object)), &model.model().inputs()).unwrap()
}

#[test]
fn an_explanation_names_the_words_and_their_directions() {
    let boosting = json!({"kind": "gradient_boosting", "params": {"n_estimators": 40}});
    let rows = reviews(0..800);
    let members = [named(), json!({"models": [boosting]})].map(|request| train(&rows, request));
    let weighted = Vec::from_iter(members.iter().map(|member| (member.model(), 0.5)));
    let ensemble = Model::ensemble(Method::Averaging, &weighted).unwrap();
    let ensemble = TrainedModel::from_bytes(&ensemble.to_bytes()).unwrap();
    let filler: String = (0..6).map(latin).collect();
    let texts = ["Superb, broken", "。, broken", "Superb, 。"].map(|end| format!("{filler}{end}"));
    for model in members.iter().chain([&ensemble]) {
        let [whole, first, second] = texts.each_ref().map(|text| Some(text.as_str()));
        let batch = batch_of(model, &[whole, first, second, None]);
        let explanation = model.predictor().explain(&batch).unwrap();
        assert_eq!(Vec::from_iter(explanation.words.keys()), ["text"]);
        let words = &explanation.words["text"];
        let [superb, broken, ..] = &words[0][..] else { panic!("{words:?}") };
        assert_eq!([superb.word.as_str(), broken.word.as_str()], ["Superb", "broken"]);
        assert!(superb.effect > 5.0 && broken.effect < -1.5 && words[0].len() <= 5, "{words:?}");
        assert!(words[3].is_empty());

        // The second and the third row are the first with a mark in place of one of these words.
        let scores = model.predictor().scores(&batch).unwrap();
        let Scores::Values(predicted) = &scores else { panic!("expected values") };
        assert!((superb.effect - (predicted[0] - predicted[1])).abs() < 1e-9);
        assert!((broken.effect - (predicted[0] - predicted[2])).abs() < 1e-9);
        assert!((explanation.base[0] + explanation.contributions.row(0).sum() - predicted[0]).abs() < 1e-9);
    }
}
