//! The fixtures of model file 7.

use dml::{Table, TrainedModel};

#[test]
fn model_file_7_is_golden() {
    let rows = "note,shop,item,size\nhail in on,s1,i7,S\ncrash of to by,s2,i15,L\n,s99,i3,\n";
    let text = include_bytes!("../../../dml-compute/tests/fixtures/text-v7.dml");
    let crosses = include_bytes!("../../../dml-compute/tests/fixtures/crosses-v7.dml");
    for (file, expected) in [
        (&text[..], [0.0, 52.65489924267994, 7.643240141635411]),
        (&crosses[..], [2.692085787826877, 20.048747986640464, 9.067078383669239]),
    ] {
        let model = TrainedModel::from_bytes(file).unwrap();
        assert!(file[8] == 7 && model.model().to_bytes() == file);
        let predictions = model.predict(Table::from_reader(rows.as_bytes())).unwrap();
        assert_eq!(predictions.values().unwrap().to_vec(), expected);
    }
}
