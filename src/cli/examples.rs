//! Example tables compiled into the program, so that an installed `dml` can be tried without any file.

use clap::ValueEnum;

/// A built-in table. `data/README.md` credits the sources.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Example {
    /// Palmer penguins (Gorman, Williams and Fraser 2014), 344 rows; classify `species`
    Penguins,
    /// House sales in Windsor, Canada (Anglin and Gencay 1996), 546 rows; predict `price`
    Houses,
    /// Monthly road casualties in Great Britain (Harvey and Durbin 1986), 3 series; forecast `casualties`
    Casualties,
    /// Simulated orders of three products, up to the middle of a month; forecast `units`
    Orders,
}

impl Example {
    /// Returns the default name of the dataset.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Penguins => "penguins",
            Self::Houses => "houses",
            Self::Casualties => "casualties",
            Self::Orders => "orders",
        }
    }

    /// Returns the command that the table is usually used with, and its options.
    pub(crate) fn usage(self) -> (&'static str, &'static str) {
        match self {
            Self::Penguins => ("train", "--target species"),
            Self::Houses => ("train", "--target price"),
            Self::Casualties => ("forecast", "--target casualties --time month --series seat --horizon 12"),
            Self::Orders => (
                "forecast",
                "--target units --time date --series product --aggregate sum --frequency monthly --horizon 12",
            ),
        }
    }

    /// Returns the table as CSV.
    pub(crate) fn csv(self) -> &'static [u8] {
        match self {
            Self::Penguins => include_bytes!("../../data/penguins.csv"),
            Self::Houses => include_bytes!("../../data/houses.csv"),
            Self::Casualties => include_bytes!("../../data/casualties.csv"),
            Self::Orders => include_bytes!("../../data/orders.csv"),
        }
    }
}
