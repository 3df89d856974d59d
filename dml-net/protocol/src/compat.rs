//! Deprecated names, which forward to their replacements.
//!
//! Each submodule holds the old items of the public module that it is named after, which re-exports them.
#![allow(deprecated, reason = "the old items refer to each other")]

pub(crate) mod format {
    use crate::format::{MAX_NAME_LEN, is_name_char};

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `MAX_NAME_LEN`")]
    pub const LONGEST_NAME: usize = MAX_NAME_LEN;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `is_name_char`")]
    pub fn is_nameable(c: char) -> bool {
        is_name_char(c)
    }
}

pub(crate) mod view {
    #[cfg(feature = "compute")]
    pub use super::requests::{RecipeOptions, WithRecipe, WithRequirements};

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `DatasetDetails`")]
    #[cfg(feature = "compute")]
    pub type WithNotes<T> = crate::view::DatasetDetails<T>;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `TokenDetails`")]
    #[cfg(feature = "compute")]
    pub type WithOwner<T> = crate::view::TokenDetails<T>;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `OnlinePredictions`")]
    #[cfg(feature = "compute")]
    pub type WithModelVersion<T> = crate::view::OnlinePredictions<T>;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `RetainedResource`")]
    pub type Kept = crate::view::RetainedResource;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `SearchDomain`")]
    #[cfg(feature = "compute")]
    pub use crate::view::SearchDomain as Sought;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `ParamSetting`")]
    #[cfg(feature = "compute")]
    pub use crate::view::ParamSetting as Tried;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `EnsembleStep`")]
    #[cfg(feature = "compute")]
    pub use crate::view::EnsembleStep as Step;
}

/// The wrappers that added fields to requests, and their extractors.
#[cfg(feature = "compute")]
mod requests {
    use std::collections::BTreeMap;

    use axum::extract::FromRequest;
    use dml_core::{Effort, Threshold};
    use schemars::JsonSchema;
    use serde::{Deserialize, Serialize, de::DeserializeOwned};
    use serde_json::value::RawValue;

    use crate::{
        json::{JsonBody, parse},
        problem::Problem,
        view::{NewRequirements, NewStudy, StudyView, WithOwner},
    };

    impl StudyView {
        #[doc(hidden)]
        #[deprecated(since = "0.2.0", note = "renamed to `to_request`")]
        pub fn asked(&self, dataset: impl Into<String>) -> NewStudy {
            self.to_request(dataset)
        }
    }

    /// The options of a training or study that apply to all its models.
    #[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
    #[non_exhaustive]
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `FitOptions`")]
    pub struct RecipeOptions {
        /// The amount of model selection in a training. Defaults to `default`, or to `fast` if the request has `models`
        /// or `ensemble`.
        #[serde(skip_serializing_if = "Option::is_none", default)]
        pub effort: Option<Effort>,
        /// The column of sample weights, which must be non-negative numbers. It is not a feature.
        #[serde(skip_serializing_if = "Option::is_none", default)]
        pub weight: Option<String>,
        /// The date or numeric column that orders the rows. Models are validated on rows later than their training rows.
        #[serde(skip_serializing_if = "Option::is_none", default)]
        pub time: Option<String>,
        /// The decision threshold of a binary classifier: a probability, or a metric to tune it for, such as `f1`. By
        /// default, the most probable class is predicted.
        #[serde(skip_serializing_if = "Option::is_none", default)]
        pub threshold: Option<Threshold>,
        /// The positive class of a binary target. Defaults to `1`, `true` or `yes`, or else to the rarer class.
        #[serde(skip_serializing_if = "Option::is_none", default)]
        pub positive: Option<String>,
        /// The version of the training procedure. Defaults to 2. Version 1 is that of release 0.1.0, and has none of the
        /// options `effort`, `weight`, `time`, `threshold` and `positive`.
        #[serde(skip_serializing_if = "Option::is_none", default)]
        #[schemars(range(min = 1, max = 2))]
        pub recipe: Option<u32>,
    }

    impl RecipeOptions {
        /// The names of the fields in JSON.
        const FIELDS: [&str; 6] = ["effort", "weight", "time", "threshold", "positive", "recipe"];

        /// Creates options that set only the effort.
        pub fn with_effort(effort: Effort) -> Self {
            Self { effort: Some(effort), ..Self::default() }
        }

        /// Creates options that set only the version of the recipe.
        pub fn version(recipe: u32) -> Self {
            Self { recipe: Some(recipe), ..Self::default() }
        }
    }

    /// A request to create a training or a study, with the options of its recipe.
    #[derive(Debug, Clone, Serialize, JsonSchema)]
    #[schemars(rename = "{T}", deny_unknown_fields)]
    #[non_exhaustive]
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `TrainingRequest` or `StudyRequest`")]
    pub struct WithRecipe<T> {
        /// The request.
        #[serde(flatten)]
        pub request: T,
        /// The options.
        #[serde(flatten)]
        pub options: RecipeOptions,
    }

    impl<T> WithRecipe<T> {
        /// Adds options to a request.
        pub fn new(request: T, options: RecipeOptions) -> Self {
            Self { request, options }
        }
    }

    /// A request to create a training, a study or a batch prediction, with its requirements.
    #[derive(Debug, Clone, Serialize, JsonSchema)]
    #[schemars(rename = "{T}", deny_unknown_fields)]
    #[non_exhaustive]
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `TrainingRequest`, `StudyRequest` or `PredictionRequest`")]
    pub struct WithRequirements<T> {
        /// The request.
        #[serde(flatten)]
        pub request: T,
        /// The resources that each work unit needs.
        #[serde(skip_serializing_if = "NewRequirements::is_empty", default)]
        pub requires: NewRequirements,
    }

    impl<T> WithRequirements<T> {
        /// Adds requirements to a request.
        pub fn new(request: T, requires: NewRequirements) -> Self {
            Self { request, requires }
        }
    }

    #[derive(Deserialize)]
    struct OnlyRequirements {
        requires: Option<NewRequirements>,
    }

    /// Reads the field `requires` of a JSON body, and the remaining fields as a `T`.
    impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for WithRequirements<T> {
        type Rejection = Problem;

        async fn from_request(request: axum::extract::Request, state: &S) -> Result<Self, Problem> {
            let JsonBody::<Box<RawValue>>(body) = JsonBody::from_request(request, state).await?;
            let (request, only) = split_fields::<_, OnlyRequirements>(&body, &["requires"])?;
            Ok(Self::new(request, only.and_then(|only| only.requires).unwrap_or_default()))
        }
    }

    /// Reads the field `requires` and the recipe's options from a JSON body, and the remaining fields as a `T`.
    impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for WithRequirements<WithRecipe<T>> {
        type Rejection = Problem;

        async fn from_request(request: axum::extract::Request, state: &S) -> Result<Self, Problem> {
            let JsonBody::<Box<RawValue>>(body) = JsonBody::from_request(request, state).await?;
            let names = [&RecipeOptions::FIELDS[..], &["requires"]].concat();
            let (request, options) = split_fields::<T, RecipeOptions>(&body, &names)?;
            let requires =
                if options.is_some() { parse::<OnlyRequirements>(body.get())?.requires } else { None };
            Ok(Self::new(WithRecipe::new(request, options.unwrap_or_default()), requires.unwrap_or_default()))
        }
    }

    /// Reads the field `owner` of a JSON body, and the remaining fields as a `T`.
    impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for WithOwner<T> {
        type Rejection = Problem;

        async fn from_request(request: axum::extract::Request, state: &S) -> Result<Self, Problem> {
            #[derive(Deserialize)]
            struct OnlyOwner {
                owner: Option<String>,
            }
            let JsonBody::<Box<RawValue>>(body) = JsonBody::from_request(request, state).await?;
            let (token, only) = split_fields::<T, OnlyOwner>(&body, &["owner"])?;
            Ok(Self::new(token, only.and_then(|only| only.owner)))
        }
    }

    /// Parses an object without the fields `names` as a `T`, and also as an `E` if it has any of them. `serde(flatten)`
    /// would drop the field's path and the list of valid fields from the error messages.
    fn split_fields<T: DeserializeOwned, E: DeserializeOwned>(
        body: &RawValue,
        names: &[&str],
    ) -> Result<(T, Option<E>), Problem> {
        let mut fields: BTreeMap<String, &RawValue> = serde_json::from_str(body.get()).unwrap_or_default();
        let count = fields.len();
        fields.retain(|name, _| !names.contains(&name.as_str()));
        // `T` lists only its own fields as valid.
        let list_all_fields = |mut problem: Problem| {
            const LIST: &str = "`, expected one of ";
            if let Some((path, rest)) = problem.detail.split_once(": unknown field `")
                && let Some((name, valid)) = rest.split_once(LIST)
                && path.ends_with(&format!(": {name}"))
            {
                problem.detail =
                    format!("{path}: unknown field `{name}{LIST}`{}`, {valid}", names.join("`, `"));
            }
            problem
        };
        if fields.len() == count {
            return Ok((parse(body.get()).map_err(list_all_fields)?, None));
        }
        let extra = parse(body.get())?;
        let others = serde_json::to_string(&fields).expect("the fields are valid JSON");
        Ok((parse(&others).map_err(list_all_fields)?, Some(extra)))
    }
}
