//! Parses the submitted form into a request.

use std::str::FromStr;

use dml_core::{Effort, Params, Task, Value};

use crate::protocol::{
    format::parse_threshold,
    problem::Problem,
    view::{NewModel, NewSpace, NewStudy, NewTraining, NewValidation, RecipeOptions},
};

/// A selected algorithm and the name and value of each submitted hyperparameter.
type SelectedAlgorithm<'a> = (&'a str, Vec<(&'a str, &'a str)>);

/// The fields of a submitted form. An empty value counts as absent.
#[derive(Clone, Copy)]
pub(super) struct FormFields<'a>(pub(super) &'a [(String, String)]);

impl<'a> FormFields<'a> {
    fn non_empty(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.0
            .iter()
            .map(|(name, value)| (name.as_str(), value.trim()))
            .filter(|(_, value)| !value.is_empty())
    }

    pub(super) fn get(&self, name: &str) -> Option<&'a str> {
        self.non_empty().find(|(field, _)| *field == name).map(|(_, value)| value)
    }

    /// Returns whether `value` is selected for the field, or `default` if the form has not been submitted.
    pub(super) fn is_selected(&self, name: &str, value: &str, default: bool) -> bool {
        let is_chosen = |(field, chosen): &(String, String)| field == name && chosen == value;
        if self.0.is_empty() { default } else { self.0.iter().any(is_chosen) }
    }

    /// Returns the column names submitted for a field. They are not trimmed, because spaces may be part of a name.
    fn columns(&self, name: &str) -> Vec<String> {
        let fields = self.0.iter().filter(|(field, column)| field == name && !column.is_empty());
        fields.map(|(_, column)| column.clone()).collect()
    }

    fn column(&self, name: &str) -> Option<String> {
        self.columns(name).into_iter().next()
    }

    pub(super) fn target(&self) -> String {
        self.column("target").unwrap_or_default()
    }

    /// Returns the selected features, if the form listed them. The group and weight columns are never features.
    fn features(&self) -> Option<Vec<String>> {
        let special = [self.column("group"), self.column("weight")];
        let mut features = self.columns("feature");
        features.retain(|feature| !special.iter().flatten().any(|column| column == feature));
        self.get("listed").map(|_| features)
    }

    /// Returns the options that apply to all models.
    pub(super) fn recipe_options(&self) -> Result<RecipeOptions, Problem> {
        let effort =
            |name| Effort::from_name(name).ok_or_else(|| Self::invalid("effort", "fast, default or best"));
        let threshold =
            |text| parse_threshold(text).map_err(|_| Self::invalid("threshold", "a probability or a metric"));
        // The form always has an effort. Stating the API's default would fail the request during a rolling upgrade,
        // instead of letting it fall back to the earlier recipe.
        let default_effort = if self.get("kind").is_some() { Effort::Fast } else { Effort::Default };
        Ok(RecipeOptions {
            effort: self.get("effort").map(effort).transpose()?.filter(|effort| *effort != default_effort),
            weight: self.column("weight"),
            time: self.column("time"),
            threshold: self.get("threshold").map(threshold).transpose()?,
            positive: self.column("positive"),
            recipe: None,
        })
    }

    /// Parses a field. `expected` describes the valid values in the error message.
    fn read<T: FromStr>(&self, name: &str, expected: &str) -> Result<Option<T>, Problem> {
        self.get(name).map(|text| text.parse().map_err(|_| Self::invalid(name, expected))).transpose()
    }

    fn invalid(name: &str, expected: &str) -> Problem {
        Problem::unprocessable("bad-field", format!("'{name}' must be {expected}"))
    }

    /// Returns the selected algorithms with their submitted hyperparameters.
    fn algorithms(&self) -> Vec<SelectedAlgorithm<'a>> {
        let params = |algorithm| {
            let param_name = move |field: &'a str| field.strip_prefix(algorithm)?.strip_prefix('.');
            (
                algorithm,
                self.non_empty().filter_map(|(field, value)| Some((param_name(field)?, value))).collect(),
            )
        };
        self.non_empty()
            .filter(|(field, _)| *field == "kind")
            .map(|(_, algorithm)| params(algorithm))
            .collect()
    }

    pub(super) fn task(&self) -> Result<Option<Task>, Problem> {
        let task = self.get("task").map(|task| serde_json::from_value(task.into()));
        task.transpose().map_err(|_| Self::invalid("task", "regression or classification"))
    }

    fn validation(&self) -> Result<Option<NewValidation>, Problem> {
        let read = |text: &str| match (text.parse(), text.parse()) {
            (Ok(folds), _) => Ok(NewValidation::Folds(folds)),
            (_, Ok(fraction)) => Ok(NewValidation::Holdout(fraction)),
            _ => Err(Self::invalid("judge", "a number of folds or a holdout fraction")),
        };
        self.get("judge").map(read).transpose()
    }

    fn seed(&self) -> Result<Option<u64>, Problem> {
        self.read("seed", "a non-negative integer")
    }
}

/// Builds a training request from the form fields. Without algorithms, the API chooses the models.
pub(super) fn training_request(fields: &[(String, String)]) -> Result<NewTraining, Problem> {
    let fields = FormFields(fields);
    // A non-finite number is passed on as a string, which the algorithm's validation rejects.
    let parse = |value: &str| Value::parse(value).unwrap_or_else(|| Value::Text(value.into()));
    let model = |(algorithm, params): (&str, Vec<(&str, &str)>)| {
        let params = params.into_iter().map(|(name, value)| (name.to_string(), parse(value)));
        NewModel { kind: algorithm.into(), params: Params(params.collect()) }
    };
    Ok(NewTraining {
        task: fields.task()?,
        features: fields.features(),
        group: fields.column("group"),
        metric: fields.get("metric").map(Into::into),
        models: fields.algorithms().into_iter().map(model).collect(),
        validation: fields.validation()?,
        seed: fields.seed()?,
        name: fields.get("name").map(Into::into),
        ..NewTraining::new(fields.get("dataset").unwrap_or_default(), fields.target())
    })
}

/// Builds a study request from the form fields.
pub(super) fn study_request(fields: &[(String, String)]) -> Result<NewStudy, Problem> {
    let fields = FormFields(fields);
    let mut models = Vec::new();
    for (algorithm, params) in fields.algorithms() {
        let mut space = NewSpace { kind: algorithm.into(), ..NewSpace::default() };
        for (name, text) in params {
            let invalid =
                |why: String| Problem::unprocessable("bad-field", format!("{name} of {algorithm}: {why}"));
            if !space.name(name, text.parse().map_err(invalid)?) {
                return Err(invalid("specified twice".into()));
            }
        }
        models.push(space);
    }
    if models.is_empty() {
        return Err(Problem::unprocessable("no-models", "no algorithm is selected: select at least one"));
    }
    let strategy = fields.get("strategy").map(|name| serde_json::from_value(name.into()));
    Ok(NewStudy {
        task: fields.task()?,
        features: fields.features(),
        group: fields.column("group"),
        metric: fields.get("metric").map(Into::into),
        models,
        strategy: strategy
            .transpose()
            .map_err(|_| FormFields::invalid("strategy", "one of the listed strategies"))?,
        trials: fields.read("trials", "an integer")?,
        keep: fields.read("keep", "an integer")?,
        validation: fields.validation()?,
        seed: fields.seed()?,
        name: fields.get("name").map(Into::into),
        ..NewStudy::new(fields.get("dataset").unwrap_or_default(), fields.target())
    })
}

#[cfg(test)]
mod tests {
    use dml_core::{Strategy, Threshold};

    use super::*;
    use crate::protocol::view::{Range, SearchDomain};

    fn fields(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect()
    }

    #[test]
    fn form_is_parsed_into_a_training() {
        let form = fields(&[
            ("dataset", "d"),
            ("target", "y"),
            ("task", "regression"),
            ("kind", "ridge"),
            ("kind", "random_forest"),
            ("ridge.alpha", "0.5"),
            ("random_forest.n_estimators", "30"),
            ("random_forest.max_depth", " "),
            ("lasso.alpha", "9"),
            ("judge", "4"),
            ("listed", "yes"),
            ("feature", " a"),
            ("feature", "b"),
            ("group", "b"),
            ("metric", "mae"),
            ("seed", "7"),
            ("name", ""),
        ]);
        let request = training_request(&form).unwrap();
        assert_eq!(
            (request.dataset.as_str(), request.target.as_str(), request.task),
            ("d", "y", Some(Task::Regression))
        );
        assert_eq!(request.features, Some(vec![" a".to_string()]), "the group column is not a feature");
        assert_eq!((request.group.as_deref(), request.metric.as_deref()), (Some("b"), Some("mae")));
        assert_eq!(request.models.len(), 2);
        assert_eq!(request.models[0].params.0["alpha"], Value::Float(0.5));
        assert_eq!(request.models[1].params.0.len(), 1, "an empty field uses the default");
        assert_eq!(
            (request.validation, request.seed, request.name),
            (Some(NewValidation::Folds(4)), Some(7), None)
        );
    }

    #[test]
    fn options_apply_to_the_default_portfolio() {
        let form = fields(&[
            ("effort", "best"),
            ("listed", "yes"),
            ("feature", "day"),
            ("feature", "w"),
            ("time", "day"),
            ("weight", "w"),
            ("threshold", "0.3"),
            ("positive", ""),
        ]);
        let request = training_request(&form).unwrap();
        assert_eq!((request.models, request.features), (Vec::new(), Some(vec!["day".to_string()])));
        let expected = RecipeOptions {
            weight: Some("w".into()),
            time: Some("day".into()),
            threshold: Some(Threshold::Fixed(0.3)),
            ..RecipeOptions::with_effort(Effort::Best)
        };
        assert_eq!(FormFields(&form).recipe_options().unwrap(), expected);
        let effort = |form: &[(&str, &str)]| FormFields(&fields(form)).recipe_options().unwrap().effort;
        assert_eq!(effort(&[("effort", "default")]), None);
        assert_eq!(effort(&[("effort", "default"), ("kind", "ridge")]), Some(Effort::Default));
    }

    #[test]
    fn empty_feature_selection_differs_from_the_default() {
        let features = |form: &[(&str, &str)]| training_request(&fields(form)).unwrap().features;
        assert_eq!(features(&[("kind", "ridge"), ("listed", "yes")]), Some(Vec::new()));
        assert_eq!(features(&[("kind", "ridge")]), None, "the form omits the list for wide datasets");
    }

    #[test]
    fn form_is_parsed_into_a_study() {
        let form = fields(&[
            ("dataset", "d"),
            ("target", "y"),
            ("strategy", "latin_hypercube"),
            ("trials", ""),
            ("keep", "3"),
            ("kind", "ridge"),
            ("ridge.alpha", "log:0.1..10"),
            ("ridge.max_iter", "7"),
        ]);
        let request = study_request(&form).unwrap();
        assert_eq!(
            (request.strategy, request.trials, request.keep),
            (Some(Strategy::LatinHypercube), None, Some(3))
        );
        let [ridge] = request.models.as_slice() else { panic!("{request:?}") };
        assert_eq!(ridge.space["alpha"], SearchDomain::Range(Range { low: 0.1, high: 10.0, log: true }));
        assert_eq!(ridge.params.0["max_iter"], Value::Int(7));
        let error = study_request(&fields(&[("kind", "ridge"), ("ridge.alpha", "1..x")])).unwrap_err();
        assert!(error.detail.contains("alpha of ridge: '1..x'"), "{error}");
        let twice = [("kind", "ridge"), ("ridge.alpha", "1..2"), ("ridge.alpha", "3")];
        assert!(study_request(&fields(&twice)).unwrap_err().detail.contains("twice"));
    }

    #[test]
    fn missing_and_invalid_fields_are_reported() {
        assert_eq!(study_request(&fields(&[("dataset", "d")])).unwrap_err().code, "no-models");
        for field in [("effort", "most"), ("threshold", "NaN")] {
            let error = FormFields(&fields(&[field])).recipe_options().unwrap_err();
            assert!(error.detail.contains(field.0), "{error}");
        }
        let seed = training_request(&fields(&[("kind", "ridge"), ("seed", "-1")])).unwrap_err();
        assert!(seed.detail.contains("'seed'"), "{seed}");
    }
}
