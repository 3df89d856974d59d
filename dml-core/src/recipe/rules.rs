//! The behavior of each recipe version.

/// The behavior that differs between the versions from 2 on. Code tests a rule, and never the version.
///
/// The rules of a released version must not change, because its results would.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecipeRules {
    /// The portfolio follows a budget, and a [race](super::Race) may choose its finalists.
    pub races: bool,
    /// On a large table, the trials share a copy of their rows, and the selections are divided by chunks as well as by models.
    pub divides_races: bool,
    /// The fit of a forecast is divided into work units, unless its table is small.
    pub divides_forecasts: bool,
    /// A forecast reads raw tables, checks their end, and removes known effects before Theta. Its model needs file version 8.
    pub adjusts_forecasts: bool,
    /// The work of the portfolio grows with the rows of a large table.
    pub scales_with_rows: bool,
    /// The cluster shards boosting by itself, so the hyperparameter `shards` is always 1.
    pub ignores_shards: bool,
    /// TPE has a [sliding window](crate::StudySpec::window) of trials instead of batches.
    pub has_trial_window: bool,
    /// The only model of a training is refitted while it is validated, unless validation chooses its iterations.
    pub refits_early: bool,
    /// Algorithms and hyperparameters that release 0.2.0 would ignore are allowed.
    pub has_extended_algorithms: bool,
    /// Objectives, thresholds and class weights follow the requested metric.
    pub trains_for_metric: bool,
    /// Splits are stratified, and keep the copies of a row together.
    pub stratifies: bool,
    /// With a time column, early stopping validates on the latest training rows.
    pub stops_on_latest_rows: bool,
    /// Boosting may get generated features.
    pub generates_features: bool,
    /// Target encodings take the sample weights into account.
    pub weights_encodings: bool,
    /// Metrics are those of the pooled validation rows, with jackknife intervals.
    pub pools_metrics: bool,
    /// Large multiclass evaluations use coarser score histograms, and evaluations are divided by their cost.
    pub bounds_evaluation: bool,
    /// Permutation importance and learning curves use the model's own loss and weights, and an ensemble has them too.
    pub has_extended_diagnostics: bool,
    /// Final models get calibrated probabilities or prediction intervals.
    pub calibrates: bool,
    /// The sharding of a job is not part of the training's ID, so it may follow the workers' memory.
    pub adapts_to_memory: bool,
    /// A round of sharded boosting has a budget of histograms.
    pub bounds_rounds: bool,
    /// Models need model file 6, and workers that read it and the formats in it.
    pub has_model_sections: bool,
    /// Models need model file 7, because release 0.3.0 would misread their sections and encodings.
    pub needs_model_file_7: bool,
    /// The survey looks for columns that identify entities with several rows.
    pub finds_entities: bool,
    /// A missing or unseen category that the training rows say little about gets a typical effect.
    pub has_category_fallbacks: bool,
    /// Crosses include columns with many values, and count their combinations.
    pub has_sparse_crosses: bool,
    /// With more than two classes, the order of ordinal codes does not depend on that of the classes.
    pub orders_by_all_classes: bool,
    /// The portfolio and its budgets take categorical features into account.
    pub tunes_for_categories: bool,
    /// Algorithms, hyperparameters and options that release 0.3.0 would ignore are allowed.
    pub has_fourth_options: bool,
    /// The portfolio has text models, and free text includes scripts without spaces and the sentences of a small table.
    pub models_text: bool,
    /// A deviance can be the metric of any regression model, and chooses the objectives and the linear models.
    pub trains_for_deviance: bool,
    /// Predictions and their intervals are not negative if no training target is.
    pub keeps_amounts_nonnegative: bool,
    /// An evaluation has the margins of a paired test against the baseline.
    pub pairs_with_baseline: bool,
    /// With unequal weights, the interval of a metric follows the jackknife instead of the effective sample size.
    pub jackknifes_weights: bool,
    /// Boosting limits its steps, and keeps its precision and its early stopping sound, if a class or an event is rare.
    pub stabilizes_boosting: bool,
    /// Boosting samples the rows of a large table by the size of their gradients.
    pub samples_by_gradient: bool,
    /// On a large table, boosting has smaller bins towards the extremes of each feature.
    pub refines_tail_bins: bool,
    /// Boosting gives a feature's dominant value its own bin, and has bins for the other values that the sample lacks.
    pub refines_sparse_bins: bool,
    /// Samples and the default validation keep enough rows of a rare class.
    pub keeps_rare_classes: bool,
    /// Finalists and ensemble weights follow ROC AUC or average precision where those matter, and exclude diverged models.
    pub selects_by_ranking: bool,
    /// A time limit goes on beyond the default budget, and delivers the training that validated best instead of the last.
    pub uses_whole_time_limit: bool,
    /// The options that release 0.4.0 would ignore are allowed.
    pub has_fifth_options: bool,
    /// The survey scores each feature alone to find leaks, and a nearly perfect model is suspect with any number of features.
    pub finds_leaks: bool,
    /// A split by time has several periods by default, which cover the later half of the rows and report their bias.
    pub validates_on_periods: bool,
    /// The calendar parts of a time with a zone are those of its local time.
    pub has_local_calendar: bool,
    /// A text has word features however often it repeats, and nearly equal texts stay on one side of a split.
    pub handles_repeated_text: bool,
    /// A model lists the features that most training rows lack, so that a prediction can warn if another one is empty.
    pub lists_missing_features: bool,
    /// Validation rows of a single time have intervals, and so do the losses of several classes of which some are rare.
    pub has_more_intervals: bool,
}

impl RecipeRules {
    pub(crate) fn of_version(version: i64) -> Self {
        let since = |first: i64| version >= first;
        Self {
            races: since(3),
            divides_races: since(5),
            divides_forecasts: since(5),
            adjusts_forecasts: since(5),
            scales_with_rows: since(5),
            ignores_shards: since(5),
            has_trial_window: since(5),
            refits_early: since(5),
            has_extended_algorithms: since(3),
            trains_for_metric: since(3),
            stratifies: since(3),
            stops_on_latest_rows: since(3),
            generates_features: since(3),
            weights_encodings: since(3),
            pools_metrics: since(3),
            bounds_evaluation: since(3),
            has_extended_diagnostics: since(3),
            calibrates: since(3),
            adapts_to_memory: since(3),
            bounds_rounds: since(3),
            has_model_sections: since(3),
            needs_model_file_7: since(4),
            finds_entities: since(4),
            has_category_fallbacks: since(4),
            has_sparse_crosses: since(4),
            orders_by_all_classes: since(4),
            tunes_for_categories: since(4),
            has_fourth_options: since(4),
            models_text: since(4),
            trains_for_deviance: since(4),
            keeps_amounts_nonnegative: since(4),
            pairs_with_baseline: since(4),
            jackknifes_weights: since(4),
            stabilizes_boosting: since(4),
            samples_by_gradient: since(4),
            refines_tail_bins: since(4),
            refines_sparse_bins: since(4),
            keeps_rare_classes: since(4),
            selects_by_ranking: since(4),
            uses_whole_time_limit: since(5),
            has_fifth_options: since(5),
            finds_leaks: since(5),
            validates_on_periods: since(5),
            has_local_calendar: since(5),
            handles_repeated_text: since(5),
            lists_missing_features: since(5),
            has_more_intervals: since(5),
        }
    }
}
