//! Prediction jobs.

use super::*;

#[test]
fn prediction_job_returns_one_row_per_input_row() {
    let mut fixture = Fixture::new(PENGUINS, Task::Classification, "species");
    let kinds = fixture.engine.registry().defaults(Task::Classification);
    let dataset = fixture.dataset.clone();
    for kind in kinds {
        let model = fixture.model(kind.name, Split::All);
        let plan = fixture.with_three_units(fixture.engine.plan_predict(&dataset));
        assert!(!plan.fold);
        let job = job("predict", plan, Work::Predict { model, dataset: dataset.id() });
        let mut rows = 0;
        for unit in 0..plan.units {
            let bytes = fixture.engine.unit(&job, 0, unit, None, &fixture.inputs).unwrap();
            let batch = table::decode(&bytes).unwrap();
            let classes =
                ["Adelie", "Chinstrap", "Gentoo"].map(|c| numbers(&batch, &format!("probability_{c}")));
            for i in 0..batch.num_rows() {
                let sum: f64 = classes.iter().map(|p| p[i]).sum();
                assert!((sum - 1.0).abs() < 1e-9, "{}: {sum}", kind.name);
            }
            rows += batch.num_rows() as u64;
        }
        assert_eq!(rows, dataset.rows);
    }
}

#[test]
fn tables_that_differ_from_the_training_table_are_predicted() {
    let mut fixture = Fixture::new(PENGUINS, Task::Classification, "species");
    let csv = b"year,extra,sex,body_mass_g,flipper_length_mm,bill_depth_mm,bill_length_mm,island\n\
        2007,1,male,3750,181,18.7,39.1,Torgersen\n\
        2007,2,unknown,3750.5,181,18.7,39.1,Atlantis\n\
        2007,3,,,,,,\n";
    let incomplete = b"year,sex\n2007,male\n2008,female\n";
    let table = put_csv(&mut fixture.inputs, csv, 10);
    let incomplete = put_csv(&mut fixture.inputs, incomplete, 10);
    let mass = |row: u32| if row == 14 { "heavy".into() } else { format!("{}", 3000 + row) };
    let lines: String =
        (0..20).map(|row| format!("2007,1,male,{},181,18.7,39.1,Torgersen\n", mass(row))).collect();
    let header = "year,extra,sex,body_mass_g,flipper_length_mm,bill_depth_mm,bill_length_mm,island\n";
    let heavy = put_csv(&mut fixture.inputs, format!("{header}{lines}").as_bytes(), 10);
    for kind in fixture.engine.registry().defaults(Task::Classification) {
        let model = fixture.model(kind.name, Split::All);
        let predict = |dataset: &Dataset| {
            let plan = fixture.engine.plan_predict(dataset);
            let job = job("predict", plan, Work::Predict { model, dataset: dataset.id() });
            fixture.engine.run(&job, &fixture.inputs)
        };
        let batch = table::decode(&predict(&table).unwrap()).unwrap();
        let labels = batch.column(0).as_any().downcast_ref::<StringArray>().unwrap();
        assert_eq!(
            (labels.len(), labels.value(0), labels.value(1)),
            (3, "Adelie", "Adelie"),
            "{}",
            kind.name
        );
        assert!(numbers(&batch, "probability_Gentoo").iter().all(|p| (0.0..=1.0).contains(p)));
        let error = predict(&incomplete).unwrap_err();
        assert!(matches!(&error, WorkError::Input(why) if why.contains("island")), "{error}");
        let error = predict(&heavy).unwrap_err().to_string();
        assert!(error.starts_with("after the first 10 rows of the table: row 5"), "{error}");
        assert!(error.contains("body_mass_g"), "{error}");
    }
}

#[test]
fn categories_are_recognized_in_numeric_columns() {
    let table = |codes: [&str; 3]| {
        let lines = (0..360).map(|n| format!("{},{}\n", codes[n % 3], ["a", "b", "c"][n % 3]));
        format!("code,y\n{}", lines.collect::<String>())
    };
    let predict_labels = |codes, input: &str| {
        let mut fixture = Fixture::new(table(codes).as_bytes(), Task::Classification, "y");
        let model = fixture.model("decision_tree", Split::All);
        let dataset = put_csv(&mut fixture.inputs, input.as_bytes(), 10);
        let job = job(
            "predict",
            fixture.engine.plan_predict(&dataset),
            Work::Predict { model, dataset: dataset.id() },
        );
        let predicted = table::decode(&fixture.engine.run(&job, &fixture.inputs)?)?;
        let labels = predicted.column(0).as_any().downcast_ref::<StringArray>().unwrap();
        Ok::<_, WorkError>(labels.iter().flatten().collect::<String>())
    };
    assert_eq!(predict_labels(["250.10", "250.00", "V58"], "code\n250.10\n250.00\n").unwrap(), "ab");
    assert_eq!(predict_labels(["TRUE", "FALSE", "maybe"], "code\nFALSE\nTRUE\n").unwrap(), "ba");
    let error = predict_labels(["1.10", "1.1", "x"], "code\n7.5\n1.1\n").unwrap_err().to_string();
    assert!(error.starts_with("row 2, column 'code': 1.1 may be any of '1.1', '1.10'"), "{error}");
}
