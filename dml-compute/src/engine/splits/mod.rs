//! The division of a table into training and test rows.

pub(crate) mod copies;
pub(crate) mod entities;
pub(crate) mod given_folds;
pub(crate) mod holdout_fit;
pub(crate) mod row_split;
pub(crate) mod row_survey;
pub(crate) mod stratify;
pub(crate) mod test_groups;
pub(crate) mod text_groups;
pub(crate) mod time_split;
