//! Arguments of `dml dataset import` and `dml dataset export`.

use clap::ArgGroup;
use program::steps::StepArgs;
use serde_json::Value;

use super::workflows::parse_param;
use super::{ReadArgs, parse_assignment};

#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("source").args(["url", "query", "table", "path"])))]
#[command(after_help = "Examples:
  dml dataset import --connections connections.toml --connection warehouse --table customers
  dml dataset import --connection warehouse --query \"select * from orders where total > :min\" --param min=100
  dml dataset import s3://lake/raw/orders.parquet --name orders

The connections are those of the workers. Without --cluster, name their file with --connections or DML_CONNECTIONS.")]
pub(crate) struct DatasetImportArgs {
    /// An s3:// or https:// URL that lies below a connection
    #[arg(required_unless_present = "connection")]
    pub(crate) url: Option<String>,
    /// Read from this connection
    #[arg(long, value_name = "NAME")]
    pub(crate) connection: Option<String>,
    /// Import the result of this query, in which :NAME is the value of a --param
    #[arg(long, value_name = "SQL", requires = "connection")]
    pub(crate) query: Option<String>,
    /// Set the value of a placeholder in the query (repeatable)
    #[arg(long = "param", value_name = "NAME=VALUE", value_parser = parse_param, requires = "query")]
    pub(crate) params: Vec<(String, Value)>,
    /// Import this table of the connection's database
    #[arg(long, value_name = "[SCHEMA.]TABLE", requires = "connection")]
    pub(crate) table: Option<String>,
    /// Import this path below the connection's bucket or URL
    #[arg(long, requires = "connection")]
    pub(crate) path: Option<String>,
    /// Name the dataset [default: the name of the table, the file or the connection]
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// Create a dataset without rows if the source has none
    #[arg(long)]
    pub(crate) allow_empty: bool,
    /// Accept an HTTP response without a length or chunks, although its truncation cannot be detected
    #[arg(long)]
    pub(crate) allow_unknown_length: bool,
    // Repeats the hidden global options, to list them in this command's help.
    #[command(flatten)]
    _steps: StepArgs,
    #[command(flatten)]
    pub(crate) read: ReadArgs,
}

#[derive(Debug, clap::Args)]
#[command(group(ArgGroup::new("destination").args(["url", "table", "path", "file"])))]
#[command(after_help = "Examples:
  dml dataset export scores --connections connections.toml --connection warehouse --table scores --replace
  dml dataset export scores --connection warehouse --table scores --upsert id --add-columns
  dml dataset export scores s3://lake/out/scores.parquet
  dml dataset export scores --file reports/scores.csv

The connections are those of the workers. Without --cluster, name their file with --connections or DML_CONNECTIONS.")]
pub(crate) struct DatasetExportArgs {
    /// The name or ID of the dataset
    pub(crate) dataset: String,
    /// An s3:// or https:// URL that lies below a connection
    #[arg(required_unless_present_any = ["connection", "file"])]
    pub(crate) url: Option<String>,
    /// Write to this connection
    #[arg(long, value_name = "NAME")]
    pub(crate) connection: Option<String>,
    /// Append to this table of the connection's database, and create it if it is missing
    #[arg(long, value_name = "[SCHEMA.]TABLE", requires = "connection")]
    pub(crate) table: Option<String>,
    /// Write to this path below the connection's bucket or URL
    #[arg(long, requires = "connection")]
    pub(crate) path: Option<String>,
    /// Add a version to this versioned file
    #[arg(long, value_name = "NAME", conflicts_with_all = ["connection", "replace"])]
    pub(crate) file: Option<String>,
    /// Replace the table's rows, or an existing object
    #[arg(long)]
    pub(crate) replace: bool,
    /// Replace only the table's rows with this value, which all exported rows must have (repeatable)
    #[arg(long, value_name = "COLUMN=VALUE", value_parser = parse_assignment, requires = "table")]
    pub(crate) partition: Vec<(String, String)>,
    /// Update the table's rows that have the same value in this key column, and insert the others (repeatable)
    #[arg(long, value_name = "COLUMN", requires = "table", conflicts_with_all = ["replace", "partition"])]
    pub(crate) upsert: Vec<String>,
    /// Add the columns that the table lacks
    #[arg(long, requires = "table")]
    pub(crate) add_columns: bool,
    /// Let a replacement delete or change other rows through foreign keys
    #[arg(long, requires = "table")]
    pub(crate) cascade: bool,
    /// Let the database round numbers and times to the precision of the table's columns
    #[arg(long, requires = "table")]
    pub(crate) allow_rounding: bool,
    /// Write csv, tsv, xlsx, json, ndjson, parquet, arrow or arrows, optionally with .gz [default: the extension, or csv]
    #[arg(long, conflicts_with = "table")]
    pub(crate) format: Option<String>,
    // Repeats the hidden global options, to list them in this command's help.
    #[command(flatten)]
    _steps: StepArgs,
}
