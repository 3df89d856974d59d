use dml_core::Digest;
use serde_json::json;

use super::*;

fn model(name: &str, state: &str, metrics: Json) -> Json {
    json!({
        "id": Digest::of(name.as_bytes()), "name": name, "kind": name, "params": {}, "state": state, "progress": 0.25,
        "round": 0, "rounds": 1, "units_done": 0, "units": 1, "metrics": metrics,
        "error": (state == "failed").then_some("class 'x' has one row"),
    })
}

/// Returns the lines that show a finished classification with a holdout, after `fields` replace its defaults.
fn lines(fields: Json) -> Vec<String> {
    let mut training = json!({
        "id": Digest::of(b"training"), "name": "t-y", "state": "succeeded", "progress": 0.5, "task": "classification",
        "dataset": Digest::of(b"dataset"), "target": "y", "features": ["x"], "validation": {"holdout": 0.2}, "seed": 0,
        "recipe": 1, "priority": 0, "created_ms": 0, "best": fields["models"][0]["id"],
    });
    training.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    let console = Console::new(false).wide(true);
    let notes = NotePrinter::new(&console, false);
    let text = render(&console, &serde_json::from_value(training).unwrap(), None, &notes);
    text.lines().map(|line| line.trim_end().to_string()).collect()
}

#[test]
fn recipe_1_has_no_baseline_and_no_expected_score() {
    let metrics = json!({"rows": 40, "accuracy": 0.975, "balanced_accuracy": 0.97, "macro_f1": 0.9,
                         "log_loss": 0.12345, "roc_auc": 0.99999});
    let models = [
        model("forest", "succeeded", metrics),
        model("bayes", "succeeded", json!({"rows": 40, "accuracy": 0.5})),
        model("tree", "failed", Json::Null),
    ];
    assert_eq!(
        lines(json!({"models": models})),
        [
            "The best model, forest, is right for 98 % of the held-out rows.",
            "",
            "t-y: classification of y, evaluated on 40 held-out rows",
            "",
            " #  model   accuracy  balanced  macro F1  log loss  ROC AUC",
            "────────────────────────────────────────────────────────────",
            " 1  forest    0.9750    0.9700    0.9000    0.1235   1.0000",
            " 2  bayes     0.5000         -         -         -        -",
            "",
            "failed:",
            "  tree: class 'x' has one row",
            "",
            "selected: forest, trained on 80 % of the rows and not refitted",
        ]
    );
}

#[test]
fn the_winner_has_one_score_and_the_one_that_selected_it_is_labeled() {
    let score = |rmse: f64| json!({"rows": 40, "rmse": rmse, "mae": 1.0, "r2": 0.5});
    let training = json!({
        "task": "regression", "recipe": 2, "effort": "default", "time": "day", "baseline": score(9.0),
        "models": [model("ridge", "succeeded", score(2.5)), model("forest", "succeeded", score(2.25))],
        "selection": {"model": "ridge", "validation": score(2.0), "refitted": true},
    });
    assert_eq!(
        lines(training),
        [
            "The best model, ridge, beats the baseline on RMSE (2.5000 against 9.0000), but it is off by 1.0000 on \
             average, against 1.0000 for a constant prediction.",
            "",
            "t-y: regression of y, evaluated on 40 held-out rows, the latest period by 'day'",
            "",
            " #  model       RMSE     MAE      R²",
            "─────────────────────────────────────",
            " 1  ridge     2.5000  1.0000  0.5000",
            " 2  forest    2.2500  1.0000  0.5000",
            "    baseline  9.0000  1.0000  0.5000",
            "",
            "selected: ridge, refitted on all rows",
            "expected: RMSE 2.5000 on later rows, corrected for selection",
            "rank: ridge was selected for the best validation RMSE, 2.0000. The best of several scores is partly luck, so \
             its row is corrected for that, and the others are not",
        ]
    );
}

#[test]
fn shows_deviations_intervals_and_running_states() {
    let metrics = json!({"rows": 100, "rmse": 15012.34, "mae": 10.5, "r2": 0.625,
                         "std": {"rmse": 512.0, "mae": 0.25, "r2": 0.0321},
                         "interval": {"rmse": [14000.2, 16024.6], "r2": [0.5, 0.75]}});
    let models = [model("ols", "succeeded", metrics), model("ridge", "running", Json::Null)];
    let lines = lines(
        json!({"task": "regression", "state": "running", "validation": {"folds": 5}, "models": models}),
    );
    assert_eq!(lines[0], "t-y: regression of y, 5-fold cross-validation (± fold std), 50 % done");
    assert_eq!(lines[2], " #  model             RMSE       95 % interval     MAE      R²  state");
    assert_eq!(lines[4], " 1  ols    15012.3 ± 512.0  14000.2 to 16024.6  10.500  0.6250  done");
    assert_eq!(lines[5..], ["    ridge                                                       25 %"]);
}

#[test]
fn headline_uses_the_ranking_metric() {
    let both = json!({"rows": 1, "accuracy": 0.5, "macro_f1": 0.4});
    assert_eq!(headline(Some(&both), None).as_deref(), Some("accuracy 0.5000"));
    assert_eq!(headline(Some(&both), Some("macro_f1")).as_deref(), Some("macro_f1 0.4000"));
    assert_eq!(
        headline(Some(&json!({"rows": 1, "rmse": 2.0, "r2": 0.1})), None).as_deref(),
        Some("rmse 2.0000")
    );
    assert_eq!(headline(Some(&json!({"rows": 0})), None), None);
    assert_eq!(headline(None, None), None);
}

#[test]
fn a_weighted_evaluation_says_so() {
    let summary =
        |report: Json| evaluation_summary(Task::Regression, "y", &serde_json::from_value(report).unwrap());
    assert!(summary(json!({"rows": 9, "rmse": 1.0, "effective_rows": 4.5})).contains("sample weights"));
    assert!(!summary(json!({"rows": 9, "rmse": 1.0})).contains("weights"));
}

#[test]
fn an_ensemble_of_one_model_names_it() {
    let score = json!({"rows": 40, "accuracy": 0.9});
    let models = ["ensemble", "forest", "bayes"].map(|name| model(name, "succeeded", score.clone()));
    for (weights, expected) in [
        (json!({"forest": 1.0}), "selected: ensemble, only forest, trained on all rows"),
        (
            json!({"forest": 0.5, "bayes": 0.5}),
            "selected: ensemble, a weighted average of 2 models trained on all rows",
        ),
    ] {
        let selection =
            json!({"model": "ensemble", "validation": score, "weights": weights, "refitted": true});
        let lines = lines(json!({"recipe": 3, "models": models, "selection": selection}));
        assert!(lines.iter().any(|line| line == expected), "{lines:?}");
    }
}

/// Returns the verdict on a classifier of the class `Yes`, given its log loss, accuracy and recall.
fn verdict_on([log_loss, accuracy, recall]: [f64; 3], notes: Json) -> String {
    let score =
        json!({"rows": 100, "log_loss": log_loss, "accuracy": accuracy, "recall": recall, "precision": 0.65});
    let baseline = json!({"rows": 100, "log_loss": 0.57, "accuracy": 0.74,
                          "confusion": {"labels": ["No", "Yes"], "matrix": [[74, 0], [26, 0]]}});
    let models = [model("forest", "succeeded", score)];
    let training = json!({"models": models, "baseline": baseline, "metric": "log_loss", "positive": "Yes", "notes": notes});
    lines(training).remove(0)
}

#[test]
fn the_verdict_claims_no_more_than_the_scores_show() {
    assert_eq!(
        verdict_on([0.44, 0.79, 0.48], json!([])),
        "The best model, forest, beats the baseline: it is right for 79 % of the held-out rows, against 74 % for always \
         predicting 'No'. It finds 48 % of the 'Yes' rows, and 65 % of its 'Yes' predictions are right."
    );
    let warning = json!([dml_core::Note::warning("no-better-than-baseline", "")]);
    for (scores, notes, expected) in [
        ([0.5, 0.74, 0.0], json!([]), "on log loss (0.5000 against 0.5700), but it is right for 74 % "),
        ([0.5, 0.74, 0.0], json!([]), "finds none of the 'Yes' rows."),
        ([0.5, 0.742, 0.9996], json!([]), "74.2 % of the held-out rows, against 74.0 % for"),
        ([0.5, 0.742, 0.9996], json!([]), "finds 99.96 % of"),
        (
            [3.44, 0.75, 0.4],
            json!([]),
            "is not clearly better than the baseline on log loss (3.4400 against 0.5700)",
        ),
        ([0.56, 0.75, 0.4], warning, "is not clearly better"),
    ] {
        let verdict = verdict_on(scores, notes);
        assert!(verdict.contains(expected), "{verdict}");
    }
}

#[test]
fn the_verdict_compares_costs_and_omits_the_precision_of_few_rows() {
    let verdict = |wrong: u32, right: u32| {
        let confusion = |matrix: Json| json!({"labels": ["No", "Yes"], "matrix": matrix});
        let missed = 10 - right;
        let score = json!({
            "rows": 100, "log_loss": 0.2, "accuracy": f64::from(100 - wrong - missed) / 100.0,
            "recall": f64::from(right) / 10.0, "precision": f64::from(right) / f64::from(wrong + right),
            "cost": f64::from(2 * wrong + 5 * missed) / 100.0,
            "confusion": confusion(json!([[90 - wrong, wrong], [missed, right]])),
        });
        let baseline = json!({"rows": 100, "log_loss": 0.33, "accuracy": 0.9, "cost": 0.5,
                              "confusion": confusion(json!([[90, 0], [10, 0]]))});
        let models = [model("forest", "succeeded", score)];
        let fields = json!({"models": models, "baseline": baseline, "metric": "log_loss", "positive": "Yes",
                            "threshold": "cost=2:5"});
        lines(fields).remove(0)
    };
    let cheaper = verdict(2, 8);
    for words in
        ["beats the baseline", "80 % of its 'Yes' predictions", "cost 0.14", "against 0.5", "no row and 1.8"]
    {
        assert!(cheaper.contains(words), "{cheaper}");
    }
    let dearer = verdict(3, 1);
    for words in ["does not beat the baseline on cost", "for only 4 held-out rows", "cost 0.51"] {
        assert!(dearer.contains(words) && !dearer.contains("25 %"), "{dearer}");
    }
}

#[test]
fn eliminated_models_have_no_rank_and_a_worse_ensemble_is_explained() {
    let score = |accuracy: f64| json!({"rows": 40, "accuracy": accuracy});
    let models = [("ensemble", 0.8), ("tree", 0.9), ("forest", 0.85), ("bayes", 0.7)];
    let lines = lines(json!({
        "models": models.map(|(name, accuracy)| model(name, "succeeded", score(accuracy))),
        "selection": {"model": "ensemble", "validation": score(0.8), "weights": {"forest": 1.0}, "refitted": true},
        "notes": [dml_core::Note::info("models-eliminated", "eliminated after a short trial: tree, bayes")],
    }));
    let starts = Vec::from_iter(lines[6..10].iter().map(|line| line[..12].trim_end()));
    assert_eq!(starts, [" 1  ensemble", " 2  forest", "    tree", "    bayes"]);
    assert!(lines[8].ends_with("eliminated"), "{lines:#?}");
    assert!(lines.last().unwrap().contains("forest scores better"), "{lines:#?}");
}

#[test]
fn no_score_is_expected_beside_a_leak() {
    let expects = |notes: Json| {
        let models = [model("forest", "succeeded", json!({"rows": 40, "accuracy": 1.0}))];
        let printed = lines(json!({"recipe": 5, "metric": "accuracy", "models": models, "notes": notes}));
        printed.iter().any(|line| line.starts_with("expected:"))
    };
    assert!(expects(json!([])));
    assert!(!expects(
        json!([{"code": "target-leakage", "warning": true, "columns": ["x"], "message": "why"}])
    ));
}

#[test]
fn a_leak_replaces_the_verdict_with_every_suspect_and_its_flag() {
    let with_suspects = |suspects: &[String], others: &[String]| {
        let leak = json!({"code": "target-leakage", "warning": true, "columns": suspects, "message": "why"});
        let models = [model("forest", "succeeded", json!({"rows": 40, "accuracy": 1.0}))];
        let features = [suspects, others].concat();
        lines(json!({"models": models, "features": features, "notes": [leak]}))
    };
    let suspects = Vec::from_iter((0..20).map(|number| format!("c{number}")));
    let others = ["x".to_string()];
    let finding = "Suspected leak: the columns 'c0' and 'c1' may give away 'y', so the scores may not hold for new rows.";
    let two = with_suspects(&suspects[..2], &others);
    assert_eq!(two[0], format!("{finding} Train again if they are not available at prediction time:"));
    assert_eq!(two[1..3], ["  add --without c0 --without c1", ""]);
    assert!(two.iter().all(|line| !line.contains("is right for")), "{two:#?}");

    let all = with_suspects(&suspects, &others);
    for name in &suspects {
        assert!(
            all[0].contains(&format!("'{name}'")) && all[1].contains(&format!("--without {name}")),
            "{all:#?}"
        );
    }
    assert_eq!(with_suspects(&suspects[..2], &[])[..2], [finding, ""], "no feature would remain");
}

#[test]
fn periods_follow_the_outcome() {
    let last_lines = |task: &str, biases: [Option<f64>; 2]| {
        let periods = json!([
            {"from": "2024-01-01", "to": "2024-02-01", "rows": 1200, "score": 0.5, "bias": biases[0]},
            {"from": "2024-02-01", "to": "2024-02-29", "rows": 30, "bias": biases[1]},
        ]);
        let models = [model("tree", "succeeded", Json::Null)];
        let lines = lines(json!({"task": task, "time": "day", "models": models, "periods": periods}));
        let words = |line: &String| Vec::from_iter(line.split_whitespace()).join(" ");
        [6, 4, 2, 1].map(|from_end| words(&lines[lines.len() - from_end]))
    };
    assert_eq!(
        last_lines("regression", [Some(0.25), Some(-12.5)]),
        [
            "Validation scores of tree in each period. The bias is the mean prediction minus the mean target.",
            "from to rows RMSE bias",
            "2024-01-01 2024-02-01 1,200 0.5000 +0.250",
            "2024-02-01 2024-02-29 30 - -12.500",
        ]
    );
    assert_eq!(
        last_lines("classification", [None, None])[..2],
        ["Validation scores of tree in each period.", "from to rows accuracy"]
    );
}
