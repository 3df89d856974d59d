//! Permutation importance: the loss in prediction quality when one feature's values are shuffled among the
//! rows (Breiman 2001, "Random forests", section 10; for arbitrary models, Fisher, Rudin and Dominici 2019).
//!
//! Unlike the gain of trees, it is measured on held-out rows and works for every algorithm. Two redundant
//! features each get a low importance, because the model still sees the other one.

use std::collections::BTreeMap;

use dml_core::Metric;
use serde::{Deserialize, Serialize};

use super::{SelectionLoss, heading};

/// Loss sums for some rows, unpermuted and with each feature permuted.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct PermutationTally {
    rows: u64,
    loss: f64,
    permuted: Vec<f64>,
    /// The sum of the sample weights. It is sent separately.
    #[serde(skip)]
    pub(crate) weight: f64,
}

/// Permutation importance of each feature, measured on held-out rows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Permutation"))]
pub struct PermutationImportance {
    /// The metric in which importance is expressed: the model's loss. Recipes 1 and 2 have accuracy or RMSE.
    pub metric: String,
    /// Number of sampled rows, over all folds.
    pub rows: u64,
    /// The decrease in accuracy or increase in the loss when each feature is permuted. Near 0, or slightly
    /// negative, for an irrelevant feature.
    pub worse: BTreeMap<String, f64>,
}

impl PermutationImportance {
    /// Describes the values, for example as `increase in RMSE`.
    pub fn change(&self) -> String {
        let direction = if self.metric == Metric::Accuracy.name() { "decrease" } else { "increase" };
        format!("{direction} in {}", heading(&self.metric))
    }

    /// Returns the weighted mean over the members of an ensemble that have the same metric as the heaviest one.
    pub(crate) fn mean(members: &[(&Self, f64)]) -> Option<Self> {
        let used = || members.iter().filter(|(_, weight)| *weight > 0.0);
        let (heaviest, _) = used().max_by(|a, b| a.1.total_cmp(&b.1))?;
        let comparable = Vec::from_iter(used().filter(|(member, _)| member.metric == heaviest.metric));
        let total: f64 = comparable.iter().map(|(_, weight)| *weight).sum();
        let mut worse = BTreeMap::<String, f64>::new();
        for (member, weight) in comparable {
            for (name, value) in &member.worse {
                *worse.entry(name.clone()).or_default() += value * weight / total;
            }
        }
        Some(Self { metric: heaviest.metric.clone(), rows: heaviest.rows, worse })
    }
}

impl PermutationTally {
    /// Records the loss of some rows, unpermuted and with each feature permuted.
    pub(crate) fn record(&mut self, rows: u64, loss: f64, permuted: Vec<f64>) {
        self.add(Self { rows, loss, permuted, weight: 0.0 });
    }

    /// Merges the tally of subsequent rows into this one.
    pub(crate) fn add(&mut self, next: Self) {
        if self.permuted.len() < next.permuted.len() {
            self.permuted.resize(next.permuted.len(), 0.0);
        }
        self.rows += next.rows;
        self.weight += next.weight;
        self.loss += next.loss;
        self.permuted.iter_mut().zip(next.permuted).for_each(|(sum, loss)| *sum += loss);
    }

    /// Returns the importance of each of `features`, or `None` if no rows were recorded. The sums are weighted ones of `loss`.
    pub(crate) fn loss_importance(
        &self,
        loss: SelectionLoss,
        features: &[String],
    ) -> Option<PermutationImportance> {
        let scale = |sum: f64| loss.to_metric(sum / self.weight);
        let worse = |loss: &f64| Some(scale(*loss) - scale(self.loss)).filter(|worse| worse.is_finite());
        let worse =
            features.iter().zip(&self.permuted).filter_map(|(name, loss)| Some((name.clone(), worse(loss)?)));
        (self.rows > 0).then(|| PermutationImportance {
            metric: loss.metric().name().into(),
            rows: self.rows,
            worse: worse.collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn importance_is_the_change_in_the_metric() {
        let mut tally = PermutationTally::default();
        assert_eq!(tally.loss_importance(SelectionLoss::Squared, &["a".into()]), None);
        tally.record(4, 4.0, vec![16.0, 4.0]);
        tally.record(4, 4.0, vec![16.0, 2.0]);
        tally.weight = 8.0;
        let names = ["a".to_string(), "b".to_string()];
        let rmse = tally.loss_importance(SelectionLoss::Squared, &names).unwrap();
        assert_eq!((rmse.metric.as_str(), rmse.rows, rmse.worse["a"]), ("rmse", 8, 1.0));
        assert!(rmse.worse["b"] < 0.0);
        let log_loss = tally.loss_importance(SelectionLoss::Log, &names).unwrap();
        assert_eq!((log_loss.worse["a"], log_loss.worse["b"]), (3.0, -0.25));
    }

    #[test]
    fn an_ensemble_averages_members_with_the_same_metric() {
        let member = |metric: &str, value: f64| PermutationImportance {
            metric: metric.into(),
            rows: 9,
            worse: [("a".into(), value)].into(),
        };
        let members = [(&member("rmse", 1.0), 3.0), (&member("rmse", 5.0), 1.0), (&member("mae", 70.0), 2.0)];
        assert_eq!(PermutationImportance::mean(&members), Some(member("rmse", 2.0)));
    }
}
