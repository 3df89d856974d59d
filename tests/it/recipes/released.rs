//! The bytes of each recipe's default model, and the fixtures of model file 7.

use dml::{Table, TrainedModel, Trainer, TrainingRequest, core::Digest};

/// Synthetic amounts with free text, codes that interact and a category.
const CLAIMS: &[u8] = include_bytes!("../../../dml-compute/tests/fixtures/claims.csv");

#[test]
fn earlier_recipes_give_the_bytes_that_they_gave() {
    for (recipe, checksum) in [
        (1, "8771151a67a4469627e42b6530a19777b225661a5b487ad22f07a9c6d8be45a6"),
        (2, "6846c5aa66d571a48d621ffc884db61dd06e85db9e6d7929f6a4f3bfe36d7f2c"),
        (3, "ed1732aae35c7d6e7fa8389afb7785808e3d9065ae601b56689947a79c17a51d"),
    ] {
        let mut request = TrainingRequest::for_target("y");
        request.options.recipe = Some(recipe);
        request.options.budget = (recipe == 3).then_some(0.1);
        let file = Trainer::new(&request).train(Table::from_reader(CLAIMS)).unwrap().model().to_bytes();
        assert_eq!(Digest::of(&file[..file.len() - 32]).to_string(), checksum, "recipe {recipe}");
    }
}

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
