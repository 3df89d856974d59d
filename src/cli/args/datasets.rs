//! The arguments of `dml dataset`.

use clap::Subcommand;

use super::{DatasetExportArgs, DatasetImportArgs, DatasetSqlArgs, ListArgs, ReadArgs, ShareArgs};
use crate::cli::examples::Example;

#[derive(Debug, Subcommand)]
pub(crate) enum DatasetCommand {
    /// Upload a table
    #[command(after_help = "Examples:
  dml dataset add penguins.csv
  dml dataset add --example penguins
  curl -s https://example.org/t.csv | dml dataset add - --name t")]
    Add(Box<DatasetAddArgs>),
    /// Show how a file would be read, and store nothing
    ///
    /// Prints the file's first and last lines with their numbers and roles, the columns with their types, and the
    /// options that give this table. It needs no cluster.
    #[command(after_help = "Examples:
  dml dataset preview sales.xlsx
  dml dataset preview sales.xlsx --sheet Orders --skip-rows 3 --header-rows 2")]
    Preview(Box<DatasetPreviewArgs>),
    /// Import a table from a database, an S3 bucket or an HTTP service
    Import(Box<DatasetImportArgs>),
    /// Write a dataset to a database, an S3 bucket, an HTTP service or a versioned file
    Export(Box<DatasetExportArgs>),
    /// Run a SQL query over datasets, and store the result as a dataset
    Sql(Box<DatasetSqlArgs>),
    /// List datasets
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Show a dataset's columns, statistics and first rows
    #[command(after_help = "Example:\n  dml dataset show penguins")]
    Show {
        /// The name or ID of the dataset
        dataset: String,
    },
    /// Print rows of a dataset
    #[command(after_help = "Example:\n  dml dataset rows penguins --offset 100 --limit 10")]
    Rows {
        /// The name or ID of the dataset
        dataset: String,
        /// Skip this many rows
        #[arg(long, value_name = "N", default_value_t = 0)]
        offset: u64,
        /// Show at most this many rows
        #[arg(long, value_name = "N", default_value_t = 20)]
        limit: u64,
    },
    /// Let another owner read a dataset, as OWNER:NAME
    Share(ShareArgs),
    /// Remove a dataset
    #[command(after_help = "Example:\n  dml dataset rm penguins")]
    Rm {
        /// The name or ID of the dataset
        dataset: String,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct DatasetAddArgs {
    /// A CSV, spreadsheet, JSON, Parquet, Arrow or zip file, a directory of parts, an s3:// or https:// URL,
    /// file:NAME, or - for stdin
    #[arg(value_name = "FILE", required_unless_present = "example")]
    pub(crate) file: Option<String>,
    /// Upload a built-in example table instead of a file
    #[arg(long, value_name = "NAME", conflicts_with = "file")]
    pub(crate) example: Option<Example>,
    /// Name the dataset [default: the file name]
    #[arg(long)]
    pub(crate) name: Option<String>,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct DatasetPreviewArgs {
    /// A table file, a directory of parts, an s3:// or https:// URL, or - for stdin
    #[arg(value_name = "FILE")]
    pub(crate) file: String,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
}
