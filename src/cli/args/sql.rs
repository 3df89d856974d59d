//! Arguments of `dml dataset sql` and `dml features`.

use std::path::PathBuf;

use clap::Subcommand;
use dml_core::ColumnType;
use serde_json::Value;

use super::workflows::parse_param;
use super::{ReadArgs, parse_assignment};

/// A query and the types of its result.
#[derive(Debug, clap::Args)]
pub(crate) struct QueryArgs {
    /// A SELECT statement
    #[arg(required_unless_present = "query_file")]
    pub(crate) query: Option<String>,
    /// Read the query from this file
    #[arg(short = 'f', long, value_name = "FILE", conflicts_with = "query")]
    pub(crate) query_file: Option<PathBuf>,
    /// Give a result column this type: integer, float, boolean, text, date or datetime (repeatable)
    #[arg(long = "result-type", value_name = "COLUMN=TYPE", value_parser = parse_result_type)]
    pub(crate) result_types: Vec<(String, ColumnType)>,
}

impl DatasetSqlArgs {
    pub(crate) const DEFAULT_NAME: &'static str = "query";
}

fn parse_result_type(text: &str) -> Result<(String, ColumnType), String> {
    let (column, name) = text.rsplit_once('=').ok_or("expected COLUMN=TYPE, such as zip=text")?;
    let r#type = serde_json::from_value(name.into()).map_err(|error| error.to_string())?;
    Ok((column.into(), r#type))
}

#[derive(Debug, clap::Args)]
#[command(after_help = r#"Examples:
  dml dataset sql "select species, avg(body_mass_g) as mass from penguins group by species"
  dml dataset sql "select * from t where price > :min" --table t=houses.csv --param min=90000 --name expensive
  dml dataset sql -f join.sql --table a=orders --table b=customers.parquet -o joined.csv
  dml dataset sql "select island, median(body_mass_g) as mass from penguins group by all" --engine duckdb"#)]
pub(crate) struct DatasetSqlArgs {
    #[command(flatten)]
    pub(crate) query: QueryArgs,
    /// Run the query in this engine; duckdb needs `pip install duckdb-cli` on a worker
    #[arg(long, value_parser = ["sqlite", "duckdb"], default_value = "sqlite")]
    pub(crate) engine: String,
    /// Use a file or a dataset as a table (repeatable) [default: the dataset with the table's name]
    #[arg(short, long = "table", value_name = "TABLE=FILE-or-DATASET", value_parser = parse_assignment)]
    pub(crate) tables: Vec<(String, String)>,
    /// Set the value of the placeholder :NAME (repeatable)
    #[arg(long = "param", value_name = "NAME=VALUE", value_parser = parse_param)]
    pub(crate) params: Vec<(String, Value)>,
    /// Name the resulting dataset
    #[arg(long, default_value = DatasetSqlArgs::DEFAULT_NAME)]
    pub(crate) name: String,
    /// Also write the result to this file, in the format that its extension indicates
    #[arg(short, long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    /// Store a dataset without rows if the query returns none, instead of failing
    #[arg(long)]
    pub(crate) allow_empty: bool,
    /// Stop the query after this time, such as 30s or 2h [default: 10m]
    #[arg(long, value_name = "DURATION")]
    pub(crate) max_time: Option<String>,
    /// Stop the query if its temporary files exceed this size [default: 10GiB]
    #[arg(long, value_name = "SIZE")]
    pub(crate) max_disk: Option<String>,
    /// Stop the query if its result has more rows than this [default: 100000000]
    #[arg(long, value_name = "N")]
    pub(crate) max_rows: Option<u64>,
    /// Let DuckDB use this much memory, and spill the rest to disk [default: a share of the worker's]
    #[arg(long, value_name = "SIZE")]
    pub(crate) max_memory: Option<String>,
    /// Let DuckDB use this many threads [default: the worker's]
    #[arg(long, value_name = "N")]
    pub(crate) max_threads: Option<usize>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum FeaturesCommand {
    /// Store a query over the table `input` as the next version of a feature set
    #[command(after_help = r#"Example:
  dml features put rooms "select *, lotsize / nullif(bedrooms, 0) as lot_per_room from input" --example houses.csv
  dml train houses.csv --target price --feature-set rooms"#)]
    Put(Box<PutFeaturesArgs>),
    /// List feature sets
    #[command(visible_alias = "list")]
    Ls(super::names::PageArgs),
    /// Show a feature set's query and columns
    #[command(after_help = "Example:\n  dml features show rooms@1")]
    Show {
        /// The feature set [default version: the newest]
        #[arg(value_name = "NAME[@VERSION]")]
        name: String,
    },
    /// Apply a feature set to a table, and store the result as a dataset
    #[command(after_help = "Example:\n  dml features apply rooms new.csv -o features.csv")]
    Apply(Box<ApplyFeaturesArgs>),
    /// Remove a feature set, keeping its versions for the models that use them
    Rm {
        /// The feature set
        name: String,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct PutFeaturesArgs {
    /// The feature set's name
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
    /// A table of raw rows, such as the training data, whose columns and types define `input`
    #[arg(long, value_name = "FILE-or-DATASET")]
    pub(crate) example: String,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ApplyFeaturesArgs {
    /// The feature set [default version: the newest]
    #[arg(value_name = "NAME[@VERSION]")]
    pub(crate) feature_set: String,
    /// The raw rows
    #[arg(value_name = "FILE-or-DATASET")]
    pub(crate) table: String,
    /// Name the resulting dataset [default: TABLE.features]
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Also write the result to this file, in the format that its extension indicates
    #[arg(short, long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
}
