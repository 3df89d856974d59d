//! The field `recipe`, which a request may state but which selects nothing.

use dml_core::recipe::VERSION;
use serde::{Deserialize, Deserializer, de::Error};

/// The number of the current recipe. Any other fails to deserialize, so that no request gets a procedure it did not ask for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CurrentRecipe;

impl<'de> Deserialize<'de> for CurrentRecipe {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match i64::deserialize(deserializer)? {
            version if version == i64::from(VERSION) => Ok(Self),
            version @ 1..=5 => Err(D::Error::custom(format!(
                "recipe {version} is retired: remove recipe to train with the current one, or keep DML 0.5.0 to \
                 reproduce a result"
            ))),
            version => Err(D::Error::custom(format!(
                "recipe {version} is unknown: remove recipe to train with the current one"
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::plan::{StudyRequest, TrainingRequest};

    #[test]
    fn only_the_current_recipe_is_accepted_and_it_has_no_effect() {
        let body = |recipe: u32| json!({"dataset": "houses", "target": "price", "recipe": recipe});
        let training: TrainingRequest = from_value(body(VERSION)).unwrap();
        let study: StudyRequest = from_value(body(VERSION)).unwrap();
        assert_eq!(training, TrainingRequest::new("houses", "price"));
        assert_eq!(study, StudyRequest::new("houses", "price"));
        for (recipe, words) in
            [(1, "keep DML 0.5.0"), (4, "keep DML 0.5.0"), (0, "unknown"), (VERSION + 1, "unknown")]
        {
            let training = from_value::<TrainingRequest>(body(recipe)).unwrap_err().to_string();
            let study = from_value::<StudyRequest>(body(recipe)).unwrap_err().to_string();
            assert!(training.contains(words) && training.contains("remove recipe"), "{training}");
            assert_eq!(study, training);
        }
    }

    #[test]
    fn an_array_is_no_request() {
        assert!(from_value::<TrainingRequest>(json!([null, "houses", "price"])).is_err());
        assert!(from_value::<StudyRequest>(json!([null, "houses", "price"])).is_err());
    }
}
