//! Training and prediction in this process. The crate's root exports these items, and no other module imports them.

mod arrays;
mod error;
pub mod estimators;
mod model;
mod predictions;
mod rows;
mod table;
mod time_limit;
mod trainer;
mod wording;

pub use error::Error;
pub use model::TrainedModel;
pub use predictions::Predictions;
pub use table::{Table, open_table};
pub use trainer::Trainer;
