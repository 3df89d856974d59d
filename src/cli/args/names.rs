//! Arguments of `dml file` and `dml registry`.

use std::path::PathBuf;

use clap::Subcommand;
use dml_compute::import::Spec;
use dml_net::view::NameQuery;

use super::{annotations::EditArgs, predictions::parse_probability};

/// Pagination of a list of names or versions.
#[derive(Debug, clap::Args)]
pub(crate) struct PageArgs {
    /// Show at most this many items
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=1000))]
    limit: u16,
    /// Continue from the `next_cursor` of the previous page
    #[arg(long)]
    cursor: Option<String>,
    /// Accept an answer that may be out of date, which needs no majority of the db nodes
    #[arg(long)]
    stale: bool,
}

impl PageArgs {
    pub(crate) fn query(&self) -> NameQuery {
        let mut query = NameQuery { limit: Some(self.limit.into()), ..Default::default() };
        query.cursor.clone_from(&self.cursor);
        query.stale = self.stale;
        query
    }
}

/// The selection of a list of names.
#[derive(Debug, clap::Args)]
pub(crate) struct NamesArgs {
    /// Show only names that start with this text; OWNER: selects one owner's names
    prefix: Option<String>,
    /// As an administrator, include the names that other owners have not shared
    #[arg(long)]
    all_owners: bool,
    #[command(flatten)]
    page: PageArgs,
}

impl NamesArgs {
    pub(crate) fn query(&self) -> NameQuery {
        let mut query = self.page.query();
        query.prefix.clone_from(&self.prefix);
        query.all_owners = self.all_owners;
        query
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct ShareArgs {
    /// The name to share
    pub(crate) name: String,
    /// The owner who gets read access, or '*' for everyone
    #[arg(value_name = "OWNER")]
    pub(crate) reader: String,
    /// Withdraw the access instead
    #[arg(long)]
    pub(crate) revoke: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum FileCommand {
    /// Store a local file as the next version of a name
    #[command(after_help = "Examples:
  dml file put sales.csv data/sales.csv
  dml file put sales.csv data/sales.csv --expect 3      Fail if someone else has stored version 4
  pg_dump shop | dml file put - backups/shop.sql")]
    Put {
        /// The file to read, or - for stdin
        local: String,
        /// The name in the cluster, which may contain slashes
        name: String,
        /// Store it only if this is the newest version; 0 requires a new name
        #[arg(long, value_name = "VERSION")]
        expect: Option<u64>,
    },
    /// Download a version of a file and verify its digest
    #[command(after_help = "Examples:
  dml file get data/sales.csv -o sales.csv
  dml file get data/sales.csv@2 -o - | head")]
    Get {
        /// The file, in its newest version unless one is given
        #[arg(value_name = "NAME[@VERSION]")]
        name: String,
        /// Write to this file, or - for stdout [default: the last part of the name, if no such file exists]
        #[arg(short, long, value_name = "LOCAL")]
        output: Option<PathBuf>,
        /// Accept a version that may be out of date, which needs no majority of the db nodes
        #[arg(long)]
        stale: bool,
    },
    /// List files in name order
    #[command(
        visible_alias = "list",
        after_help = "Examples:\n  dml file ls data/\n  dml file ls --node db-3f2a9c01d4e7"
    )]
    Ls {
        #[command(flatten)]
        names: NamesArgs,
        /// List every version that this db node stores
        #[arg(long)]
        node: Option<String>,
        /// Include deleted files
        #[arg(long)]
        deleted: bool,
    },
    /// List the versions of a file, newest first
    Versions {
        /// The file
        name: String,
        #[command(flatten)]
        page: PageArgs,
    },
    /// List the db nodes that store a version of a file
    Where {
        /// The file, in its newest version unless one is given
        #[arg(value_name = "NAME[@VERSION]")]
        name: String,
    },
    /// Mark a file as deleted, and keep its versions
    Rm {
        /// The file
        name: String,
        /// Delete it only if this is the newest version
        #[arg(long, value_name = "VERSION")]
        expect: Option<u64>,
    },
    /// Permanently remove all versions of a file, or one
    Purge {
        /// The file, or one version of it
        #[arg(value_name = "NAME[@VERSION]")]
        name: String,
    },
    /// Let another owner read a file, as OWNER:NAME
    Share(ShareArgs),
}

/// The options that complete an imported model.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct DeclarationArgs {
    /// For an imported model: a JSON file that declares its columns, categories, labels or image preprocessing
    #[arg(long, value_name = "FILE.json")]
    pub(crate) spec: Option<PathBuf>,
    /// For an imported model: a text file with the name of each class on a line of its own
    #[arg(long, value_name = "FILE.txt")]
    pub(crate) labels: Option<PathBuf>,
    /// For an imported model: the column that it predicts, which evaluation needs
    #[arg(long, value_name = "COLUMN")]
    pub(crate) target: Option<String>,
}

/// The decision rule that a version of an imported model keeps.
#[derive(Debug, clap::Args)]
pub(crate) struct RuleArgs {
    /// For an imported model: the class that precision, recall and thresholds refer to [default: the second]
    #[arg(long, value_name = "CLASS")]
    positive: Option<String>,
    /// For an imported model: predict the positive class from this probability on
    #[arg(long, value_name = "P", value_parser = parse_probability)]
    threshold: Option<f64>,
}

impl RuleArgs {
    /// Replaces the fields of a declaration for which an option is given.
    pub(crate) fn apply(&self, mut spec: Spec) -> Spec {
        spec.extend(self.positive.as_deref().map(|class| ("positive".to_string(), class.into())));
        spec.extend(self.threshold.map(|probability| ("threshold".to_string(), probability.into())));
        spec
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum RegistryCommand {
    /// List registered models in name order
    #[command(visible_alias = "list")]
    Ls(NamesArgs),
    #[command(flatten)]
    Version(VersionCommand),
}

// `dml model` has these commands too, but its `ls` lists the models of trainings.
#[derive(Debug, Subcommand)]
pub(crate) enum VersionCommand {
    /// Register a model as the next version of a name
    #[command(after_help = "Examples:
  dml registry register penguins-species penguins              The best model, or the whole ensemble
  dml registry register penguins-species/logistic penguins --tag stage=test
  dml registry register penguins.dml penguins --description \"From the laptop\"
  dml registry register booster.txt churn --target churned --reference customers
  dml registry register resnet.onnx photos --spec resnet.json --labels classes.txt

Use the result as penguins@1 or penguins@latest wherever a model is expected.")]
    Register {
        /// A model, a training, a registered version, a model file (DML, LightGBM, XGBoost, CatBoost or ONNX), an
        /// MLflow model directory, Python code (a .py file, or a directory with model.py), or a versioned file (file:NAME)
        #[arg(value_name = "MODEL-or-TRAINING-or-FILE")]
        model: String,
        /// The name in the registry
        name: String,
        /// Describe the version
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        /// Tag the version (repeatable)
        #[arg(long = "tag", value_name = "KEY=VALUE", value_parser = parse_tag)]
        tags: Vec<(String, String)>,
        /// Register it only if this is the newest version; 0 requires a new name
        #[arg(long, value_name = "VERSION")]
        expect: Option<u64>,
        #[command(flatten)]
        declaration: DeclarationArgs,
        #[command(flatten)]
        rule: RuleArgs,
        /// Report drift against this dataset or file:NAME [default: the training dataset]
        #[arg(long, value_name = "DATASET")]
        reference: Option<String>,
    },
    /// List the versions of a registered model, newest first
    Versions {
        /// The registered model
        name: String,
        #[command(flatten)]
        page: PageArgs,
    },
    /// Point an alias to a version, or show its history
    #[command(after_help = "Examples:
  dml registry alias penguins@champion 2
  dml registry alias penguins@champion               Show who moved it, and when
  dml registry alias penguins@champion --remove")]
    Alias {
        /// The registered model and the alias
        #[arg(value_name = "NAME@ALIAS")]
        alias: String,
        /// A version number, another alias, or latest
        version: Option<String>,
        /// Move it only if it points to this version; 0 requires a new alias
        #[arg(long, value_name = "VERSION", requires = "version")]
        expect: Option<u64>,
        /// Remove the alias
        #[arg(long, conflicts_with = "version")]
        remove: bool,
        /// Return without waiting for the deployments that follow the alias
        #[arg(long, requires = "version")]
        detach: bool,
    },
    /// Move an alias back to its previous version; repeat to go further back
    Rollback {
        /// The registered model and the alias
        #[arg(value_name = "NAME@ALIAS")]
        alias: String,
        /// Return without waiting for the deployments that follow the alias
        #[arg(long)]
        detach: bool,
    },
    /// Change the description and tags of a registered model or of one version
    #[command(group = clap::ArgGroup::new("change").args(["description", "tags", "untag"]).required(true).multiple(true))]
    Annotate {
        /// The registered model, or one version of it
        #[arg(value_name = "NAME[@VERSION]")]
        name: String,
        #[command(flatten)]
        edit: EditArgs,
    },
    /// Permanently remove all versions of a registered model, or one
    Purge {
        /// The registered model, or one version of it
        #[arg(value_name = "NAME[@VERSION]")]
        name: String,
    },
    /// Let another owner use a registered model, as OWNER:NAME
    Share(ShareArgs),
}

pub(super) fn parse_tag(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(key, value)| (key.into(), value.into())).ok_or("a tag has the form KEY=VALUE")
}
