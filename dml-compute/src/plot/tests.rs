use std::collections::BTreeMap;

use dml_core::{Digest, Params, Task, Value, rng};
use ndarray::{Array1, Array2};

use super::*;
use crate::{
    learner::Scores,
    metrics::{
        Confusion, LearningCurve, LearningPoint, Metrics, PartTally, PredictionSample, RocCurve, Scoring,
        Tally, Weight,
    },
    search::Trial,
};

/// Returns an evaluation of three classes that are fairly well separated.
fn classification() -> (Report, Curves) {
    let labels = ["Adelie", "Chinstrap", "<Gentoo & \"others\">"].map(String::from);
    let truth = Array1::from_shape_fn(300, |i| (i % 3) as f64);
    let raw = |(i, c): (usize, usize)| {
        let own = if i % 3 == c { 0.8 } else { 0.0 };
        own + rng::uniform(c as u64, i as u64)
    };
    let mut p = Array2::from_shape_fn((300, 3), raw);
    p.rows_mut().into_iter().for_each(|mut row| row /= row.sum());
    let scores = Scores::Probabilities(p);
    let scoring = Scoring::new(Task::Classification, &labels, &Params::default());
    let mut ranked = PartTally::new(&scoring);
    for (row, class) in truth.iter().enumerate() {
        ranked.record(&scoring, &scores, row, *class, Weight::unweighted(1));
    }
    let curves = Curves { roc: scoring.summarize(vec![ranked]).roc, ..Curves::default() };
    let mut tally = Tally::new(Task::Classification, 3);
    tally.record(&scores, truth.view());
    (Metrics::summarize(&[tally.metrics()], &labels), curves)
}

/// Returns a learning curve of fifty iterations that overfits toward the end.
fn overfitting_curve() -> LearningCurve {
    let point = |step: u32| {
        let t = f64::from(step);
        LearningPoint { steps: step, train: 40_000.0 / t + 9_000.0, test: 40_000.0 / t + 12_000.0 + 60.0 * t }
    };
    LearningCurve { metric: "rmse".into(), points: (1..=50).map(point).collect() }
}

/// Returns an evaluation of prices whose errors grow with the price.
fn regression() -> (Report, Curves) {
    let mut sample = PredictionSample::default();
    for row in 0..400 {
        let truth = 30_000.0 + 150_000.0 * rng::uniform(1, row);
        sample.record(3, row, truth, truth * (0.8 + 0.4 * rng::uniform(2, row)));
    }
    (
        Report { rows: 400, ..Report::default() },
        Curves { predicted: sample.points(), learning: Some(overfitting_curve()), ..Curves::default() },
    )
}

/// Asserts that every element is closed and every number is finite.
fn assert_well_formed(svg: &str) {
    assert!(svg.starts_with("<svg ") && svg.ends_with("</svg>\n"));
    for line in svg.lines().filter(|line| line.starts_with('<') && *line != "</svg>") {
        let name: String = line[1..].chars().take_while(char::is_ascii_alphabetic).collect();
        let closed = line.ends_with("/>") || line.ends_with(&format!("</{name}>"));
        assert!(closed || ["svg", "style"].contains(&name.as_str()) || line == "</style>", "{line}");
        assert!(!line.contains("NaN") && !line.contains("inf"), "{line}");
    }
}

#[test]
fn plots_match_golden_digests() {
    let digests = [classification(), regression()].map(|(report, curves)| {
        let svg = draw("penguins-species/ridge on 300 rows", &report, &curves).unwrap();
        assert_well_formed(&svg);
        Digest::of(svg.as_bytes()).to_string()
    });
    assert_eq!(digests, GOLDEN, "the plots changed: write them to files and inspect them");
}

const GOLDEN: [&str; 2] = [
    "f16430d75530af9a3c295316e68734951b2500052a1250c0c368b00a7de69472",
    "77417e45968aeed0a9d7466a44a57091a1b803c32b62d1f629d36637b20f1d87",
];

#[test]
fn points_stay_in_frame_and_names_are_escaped() {
    let (report, curves) = classification();
    let svg = draw("a < b & c", &report, &curves).unwrap();
    assert!(svg.contains("a &lt; b &amp; c") && svg.contains("&lt;Gentoo &amp; &quot;othe…"));
    assert_eq!(svg.matches("<polyline").count(), 3);
    assert_eq!(svg.matches("class=\"cell\"").count(), 9);
    let (report, curves) = regression();
    let svg = draw("prices", &report, &curves).unwrap();
    assert_eq!(svg.matches("<circle").count(), 800);
    assert_eq!(svg.matches("<polyline").count(), 2);
    assert!(svg.contains("held-out rows: 15800<") && svg.contains("training rows: 9800<"));
    let number = |dot: &str, name: &str| -> f64 {
        dot.split(name).nth(1).unwrap().split('"').nth(1).unwrap().parse().unwrap()
    };
    for dot in svg.lines().filter(|line| line.starts_with("<circle")) {
        let x = number(dot, "cx=");
        let y = number(dot, "cy=");
        let inside = |frame: Frame| {
            (frame.x..=frame.x + frame.width).contains(&x) && (frame.y..=frame.y + frame.height).contains(&y)
        };
        assert!(inside(LEFT) || inside(RIGHT), "{dot}");
    }
}

/// Returns the plot of calibrated probabilities. The higher the `power`, the rarer all classes but the first.
fn plot_with_probabilities(classes: usize, power: i32) -> String {
    let labels: Vec<String> = (0..classes).map(|class| format!("<{class}>")).collect();
    let raw = |(row, class): (usize, usize)| {
        let random = rng::uniform(class as u64, row as u64).powi(power);
        if class == 0 { random + 1.0 } else { random }
    };
    let mut p = Array2::from_shape_fn((3000, classes), raw);
    p.rows_mut().into_iter().for_each(|mut row| row /= row.sum());
    let scoring = Scoring::new(Task::Classification, &labels, &Params::default());
    let mut tally = PartTally::new(&scoring);
    let scores = Scores::Probabilities(p.clone());
    for (row, p) in p.rows().into_iter().enumerate() {
        let mut rest = rng::uniform(99, row as u64);
        let class = p.iter().position(|p| {
            rest -= p;
            rest < 0.0
        });
        tally.record(&scoring, &scores, row, class.unwrap_or(0) as f64, Weight::unweighted(1));
    }
    let summary = scoring.summarize(vec![tally]);
    let curves = Curves { roc: summary.roc, learning: Some(overfitting_curve()), ..Curves::default() };
    let calibration = summary.calibration.as_ref();
    draw_with_probabilities("loans", &summary.report, &curves, calibration, &summary.precision_recall)
        .unwrap()
}

#[test]
fn probability_curves_get_a_row_of_their_own() {
    let binary = plot_with_probabilities(2, 8);
    let multiclass = plot_with_probabilities(10, 12);
    for (svg, curves) in [(&binary, 1), (&multiclass, CURVES)] {
        assert_well_formed(svg);
        assert!(svg.contains("viewBox=\"0 0 908 1200\"") && svg.contains("expected calibration error 0.0"));
        assert_eq!(svg.matches("<polyline").count(), 2 * curves + 3);
    }
    assert!(binary.contains("predicted probability of &lt;1&gt;") && binary.contains("&lt;1&gt;: AP 0."));
    assert!(multiclass.contains("Calibration, top label") && multiclass.contains("and 2 more<"));
}

#[test]
fn degenerate_evaluations_are_handled() {
    assert_eq!(draw("nothing", &Report::default(), &Curves::default()), None);
    for points in [vec![[5.0, 5.0]], vec![[0.0, 0.0], [1e300, -1e300]], vec![[1e9, 1e9 + 1.0]]] {
        assert_well_formed(
            &draw("points", &Report::default(), &Curves { predicted: points, ..Curves::default() }).unwrap(),
        );
    }
    let many = |classes: usize| {
        let labels: Vec<String> = (0..classes).map(|c| format!("class {c}")).collect();
        let curve = |class: &String| RocCurve {
            class: class.clone(),
            auc: 0.5,
            points: vec![[0.0, 0.0], [1.0, 1.0]],
        };
        let roc = labels.iter().map(curve).collect();
        let matrix = vec![vec![123_456; classes]; classes];
        let report = Report {
            confusion: Some(Confusion { labels, matrix }),
            values: BTreeMap::new(),
            ..Report::default()
        };
        draw("many", &report, &Curves { roc, ..Curves::default() }).unwrap()
    };
    assert_well_formed(&many(12));
    assert_well_formed(&many(32));
    assert!(many(12).contains("and 4 more with higher AUC") && many(12).contains(">123k<"));
}

#[test]
fn study_plot_shows_hyperparameters_and_importance() {
    let trial = |number: u32| {
        let value = f64::from(number + 1);
        let mut params = vec![("rate", Value::Float(0.001 * value * value)), ("same", Value::Int(3))];
        if !number.is_multiple_of(3) {
            params.push(("rule", Value::Text(["<log>", "sqrt"][number as usize % 2].into())));
        }
        Trial {
            number,
            space: 0,
            kind: "kind".into(),
            params: Params(params.into_iter().map(|(name, value)| (name.into(), value)).collect()),
            score: (number != 7).then_some(1.0 / value),
            metrics: BTreeMap::new(),
            rounds: 1,
            of_rounds: 1,
            error: None,
        }
    };
    let trials: Vec<Trial> = (0..20).map(trial).collect();
    let shares = [("rate".to_string(), 0.9), ("rule".to_string(), 0.05)].into();
    let svg = draw_study("a & b", "rmse", &trials, &shares).unwrap();
    assert_well_formed(&svg);
    assert!(!svg.contains(">same<"), "a constant hyperparameter has no axis");
    assert!(svg.contains(">rate<") && svg.contains("&lt;log&gt;") && svg.contains("90 %"));
    assert!(svg.contains("Importance is rough"));
    assert_eq!(svg.matches("curve c1").count(), 2, "the best tenth of 19 trials is highlighted");
    assert_eq!(draw_study("none", "rmse", &trials[7..9], &BTreeMap::new()), None);
}

#[test]
fn a_forecast_shades_its_interval() {
    use crate::forecast::{SeriesForecast, SeriesPoint};

    let history = SeriesPoint { actual: Some(0.0), ..SeriesPoint::default() };
    let step =
        |interval| SeriesPoint { forecast: Some(50.0), interval: Some(interval), ..SeriesPoint::default() };
    let points = vec![history, step([40.0, 60.0]), step([20.0, 100.0])];
    let series =
        SeriesForecast { name: String::new(), matches: Vec::new(), assumes_covariates: false, points };
    // The frame is 770 by 300 pixels from (78, 74), and spans the values from 0 to 100.
    let band = r#"<polygon class="cell" points="463.0,194.0 848.0,74.0 848.0,314.0 463.0,254.0" fill-opacity="0.25"/>"#;
    let svg = draw_forecast("units", &series);
    assert!(svg.contains(band), "{svg}");
}
