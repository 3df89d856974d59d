//! Example tables compiled into the program, so that an installed `dml` can be tried without any file.

use clap::ValueEnum;

/// A built-in table. `data/README.md` credits the sources.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Example {
    /// Palmer penguins (Gorman, Williams and Fraser 2014), 344 rows; classify `species`
    Penguins,
    /// House sales in Windsor, Canada (Anglin and Gencay 1996), 546 rows; predict `price`
    Houses,
}

impl Example {
    /// Returns the default name of the dataset.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Penguins => "penguins",
            Self::Houses => "houses",
        }
    }

    /// Returns the column that the table is usually used to predict.
    pub(crate) fn target(self) -> &'static str {
        match self {
            Self::Penguins => "species",
            Self::Houses => "price",
        }
    }

    /// Returns the table as CSV.
    pub(crate) fn csv(self) -> &'static [u8] {
        match self {
            Self::Penguins => include_bytes!("../../data/penguins.csv"),
            Self::Houses => include_bytes!("../../data/houses.csv"),
        }
    }
}
