//! The features that a [`Recipe`](dml_core::Recipe) derives from dates, categories and free text.
//!
//! | step | runs | reads | result |
//! |---|---|---|---|
//! | [`survey`] | once per training | the features of all rows | a [`FeaturePlan`]: each feature's role and vocabulary |
//! | [`statistics`] | once per split | the training rows, with their targets | target sums by value and inner fold |
//! | [`fit`] | once per fit | both results | the [`Derived`] columns of the pipeline |
//!
//! A training row is encoded with the targets of the other inner folds only, so a model cannot read a row's target
//! from its own features. The model file holds the encoding of all training rows.

pub(crate) mod calendar;
mod class_order;
mod derived;
mod fallbacks;
mod fit;
pub(crate) mod generated;
mod limits;
mod plan;
mod reweight;
mod sketch;
mod statistics;
mod survey;
mod time_zone;
mod vocabulary;
pub(crate) mod words;

pub(crate) use derived::{Derived, LookupTable, TargetEncoding};
pub(crate) use fallbacks::choose_fallbacks;
pub(crate) use fit::{MIN_ONE_HOT_ROWS, fit_pipelines};
pub(crate) use limits::{Candidate, FeatureLimits};
pub(crate) use plan::FeaturePlan;
pub(crate) use statistics::{FoldStatistics, StatisticsReader, inner_fold};
pub(crate) use survey::TableSurvey;
pub(crate) use time_zone::{ZoneNames, ZoneOffsets, zone_names};
pub(crate) use vocabulary::Vocabulary;
