//! An ensemble with fixed members and weights, stored as one [`Model`].
//!
//! Its `learner` is [`MARKER`] followed by the postcard encoding of the method and a list of (weight, member). Its
//! `pipeline` describes the inputs but encodes nothing, because each member applies its own preprocessing.

use std::collections::BTreeMap;

use dml_core::{Method, Params, Task, Value};

use super::{Model, Predictor};
use crate::{
    ensemble::{add_member, mean_importance},
    error::WorkError,
    learner::Scores,
    preprocess::{calibration::Temperature, pipeline::Pipeline},
    registry::Registry,
};

const KIND: &str = "ensemble";

/// Distinguishes an ensemble from the model of a custom learner that is also named [`KIND`].
const MARKER: &[u8] = b"DMLENSEMBLE\xff";

pub(crate) const MAX_MEMBERS: usize = 100;

/// Maximum difference between the sum of the weights and 1.
const WEIGHT_TOLERANCE: f64 = 1e-6;

impl Model {
    /// Combines `members`, each with its weight, into one self-contained model of the kind `ensemble`. Its scores are
    /// bit-identical to [`combine`](crate::ensemble::combine) over the members' scores, in this order.
    ///
    /// Its `params` are `method` and the number of `members`. It has the first member's `seed` and formats, and the largest of the
    /// members' `rows`. Its `pipeline` uses every feature and category that a member uses.
    ///
    /// Fails with [`WorkError::Input`] unless there are 1 to 100 members with the same task, target, classes and
    /// features, none is an ensemble, and the weights are non-negative and sum to 1.
    pub fn ensemble(method: Method, members: &[(&Model, f64)]) -> Result<Model, WorkError> {
        let pipeline = check_members(members)
            .map_err(|why| WorkError::Input(format!("the models cannot form an ensemble: {why}")))?;
        let weighted: Vec<(f64, &Model)> = members.iter().map(|(model, weight)| (*weight, *model)).collect();
        let content = (method, weighted);
        let len = postcard::experimental::serialized_size(&content).expect("a model is plain data");
        let mut learner = Vec::with_capacity(MARKER.len() + len);
        learner.extend(MARKER);
        let params = [
            ("method".into(), Value::Text(method.name().into())),
            ("members".into(), Value::Int(members.len() as i64)),
        ];
        let (first, _) = members[0];
        let mut params = Params(params.into());
        params.copy_formats(&first.params);
        Ok(Model {
            task: first.task,
            target: first.target.clone(),
            classes: first.classes.clone(),
            kind: KIND.into(),
            params,
            seed: first.seed,
            rows: members.iter().map(|(model, _)| model.rows).max().unwrap_or(0),
            features: first.features.clone(),
            pipeline,
            learner: postcard::to_extend(&content, learner).expect("a model is plain data"),
        })
    }

    /// Returns `true` for a model from [`Model::ensemble`].
    pub(crate) fn is_ensemble(&self) -> bool {
        self.kind == KIND && self.learner.starts_with(MARKER)
    }

    /// Returns the algorithm and the hyperparameters of each member of an ensemble. Any other model has none.
    #[doc(hidden)]
    pub fn member_params(&self) -> Result<Vec<(String, Params)>, WorkError> {
        let members = self.decode_ensemble()?.into_iter().flat_map(|ensemble| ensemble.members);
        Ok(members.map(|(member, _)| (member.kind, member.params)).collect())
    }

    /// Decodes and validates the members of an ensemble. Returns `None` for any other model.
    pub(crate) fn decode_ensemble(&self) -> Result<Option<Ensemble<Model>>, WorkError> {
        let decoded = self.is_ensemble().then(|| Ensemble::decode(self, &self.learner[MARKER.len()..]));
        decoded.transpose().map_err(|why| WorkError::Corrupt { what: "an ensemble model", why })
    }
}

/// The members of an ensemble, decoded or loaded, each with its weight.
pub(crate) struct Ensemble<T> {
    pub(crate) method: Method,
    pub(crate) members: Vec<(T, f64)>,
    pub(super) temperature: Option<Temperature>,
}

pub(super) type LoadedMember = Predictor<Box<Model>>;

impl Ensemble<Model> {
    fn decode(model: &Model, bytes: &[u8]) -> Result<Self, String> {
        let ((method, count), mut rest) = postcard::take_from_bytes::<(Method, usize)>(bytes)
            .map_err(|error| format!("its method or number of members is invalid: {error}"))?;
        check_member_count(count)?;
        let mut members = Vec::with_capacity(count);
        for number in 1..=count {
            let ((weight, member), after) = postcard::take_from_bytes::<(f64, Model)>(rest)
                .map_err(|error| format!("member {number} is invalid: {error}"))?;
            members.push((member, weight));
            rest = after;
        }
        if !rest.is_empty() {
            return Err(format!("it has {} bytes after its last member", rest.len()));
        }
        let borrowed: Vec<_> = members.iter().map(|(member, weight)| (member, *weight)).collect();
        let pipeline = check_members(&borrowed)?;
        let differing = differing_field(model, &members[0].0)
            .or_else(|| (!model.pipeline.has_same_encoding(&pipeline)).then_some("preprocessing"));
        match differing {
            Some(field) => Err(format!("it differs from its members in its {field}")),
            None => Ok(Self { method, members, temperature: model.pipeline.sections.temperature }),
        }
    }

    /// Loads every member for prediction.
    pub(super) fn load(self, registry: &Registry) -> Result<Ensemble<LoadedMember>, WorkError> {
        let mut members = Vec::with_capacity(self.members.len());
        for (model, weight) in self.members {
            let mut member = Predictor::new(Box::new(model), registry)?;
            // The ensemble's own `learner` holds the same bytes, and a loaded member no longer reads them.
            member.model.learner = Vec::new();
            members.push((member, weight));
        }
        Ok(Ensemble { method: self.method, members, temperature: self.temperature })
    }
}

impl Ensemble<LoadedMember> {
    /// Combines the result of `score` for each member, and holds only one member's scores at a time.
    pub(super) fn combine<E: From<WorkError>>(
        &self,
        score: impl Fn(&LoadedMember) -> Result<Scores, E>,
    ) -> Result<Scores, E> {
        let mismatch = || WorkError::Corrupt {
            what: "an ensemble model",
            why: "the scores of its members differ in shape".into(),
        };
        let mut sum = None;
        for (member, weight) in &self.members {
            sum = Some(add_member(self.method, sum, *weight, &score(member)?).ok_or_else(mismatch)?);
        }
        let mut scores = sum.ok_or_else(mismatch)?;
        if let Some(temperature) = self.temperature {
            temperature.apply(&mut scores);
        }
        Ok(scores)
    }

    /// Returns the weighted mean of the importance of those members that have a weight and report one.
    pub(super) fn importance(&self) -> Option<BTreeMap<String, f64>> {
        mean_importance(self.members.iter().map(|(member, weight)| (member.importance(), *weight)))
    }
}

fn check_member_count(count: usize) -> Result<(), String> {
    if (1..=MAX_MEMBERS).contains(&count) {
        return Ok(());
    }
    Err(format!("an ensemble must have from 1 to {MAX_MEMBERS} members, not {count}"))
}

/// Checks that the members can be combined, and returns the ensemble's pipeline.
fn check_members(members: &[(&Model, f64)]) -> Result<Pipeline, String> {
    check_member_count(members.len())?;
    for (number, (member, _)) in (1..).zip(members) {
        member.capabilities().combination.map_err(|refusal| format!("member {number} {}", refusal.reason))?;
    }
    let (first, _) = members[0];
    for (number, (member, weight)) in (1..).zip(members) {
        if !member.pipeline_matches_features() {
            return Err(format!("the features of member {number} do not match its preprocessing pipeline"));
        }
        if member.classes.is_empty() != (member.task == Task::Regression) {
            return Err(format!("the classes of member {number} do not match its task"));
        }
        if let Some(field) = differing_field(member, first) {
            return Err(format!(
                "member {number} differs from member 1 in its {field}, but all must have the same task, target, \
                 classes and features"
            ));
        }
        if !weight.is_finite() || *weight < 0.0 {
            return Err(format!("the weight of member {number} is {weight:?}, but must be from 0 to 1"));
        }
    }
    let sum: f64 = members.iter().map(|(_, weight)| weight).sum();
    if (sum - 1.0).abs() > WEIGHT_TOLERANCE {
        return Err(format!("the weights must sum to 1, not {sum:?}"));
    }
    let pipelines: Vec<_> = members.iter().map(|(member, _)| &member.pipeline).collect();
    Ok(Pipeline::union(&pipelines))
}

/// Returns the first part of the learning problem in which two models differ.
fn differing_field(a: &Model, b: &Model) -> Option<&'static str> {
    let fields = [
        ("task", a.task != b.task),
        ("target", a.target != b.target),
        ("classes", a.classes != b.classes),
        ("features", a.features != b.features),
    ];
    fields.into_iter().find_map(|(field, differs)| differs.then_some(field))
}
