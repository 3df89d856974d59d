//! A DuckDB process that can reach only its scratch directory.

use std::{fs, io, path::Path, process::Stdio};

use dml_net_protocol::format::abbreviate;
use dml_net_transport::process::{ProcessGroup, Watchdog, isolate};
use serde::de::DeserializeOwned;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStdin, ChildStdout, Command},
};

use super::{limits::Limits, quote::string};
use crate::StepError;

/// Ends each response. No line of JSON ends like this.
const END: &str = "dml-end";

/// Parts of the errors that only some of the supported versions raise.
const VERSION_DEPENDENT: [&str; 3] = ["Division by zero", "cannot take logarithm", "cannot take square root"];

const ERROR_FILE: &str = "stderr";
const MAX_RESPONSE_BYTES: u64 = 32 << 20;
const MAX_ERROR_BYTES: u64 = 16 << 10;

/// A running program. It exits at its first error, and is killed on drop or when the worker dies.
pub(super) struct Process<'a> {
    _guards: (ProcessGroup, Option<Watchdog>),
    child: Child,
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
    program: &'a Path,
    pub(super) directory: &'a Path,
    pub(super) limits: Limits,
}

impl<'a> Process<'a> {
    pub(super) fn start(program: &'a Path, directory: &'a Path, limits: Limits) -> Result<Self, StepError> {
        let mut command = Command::new(program);
        isolate(&mut command, directory);
        command
            .args(["-no-init", "-batch", "-bail", "-jsonlines"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(fs::File::create(directory.join(ERROR_FILE))?);
        let (mut child, group) =
            ProcessGroup::spawn(command, None).map_err(|error| unusable(program, &error.to_string()))?;
        let watchdog = Watchdog::start(&group, directory, &[]);
        Ok(Self {
            _guards: (group, watchdog),
            stdin: child.stdin.take().expect("stdin is piped"),
            stdout: BufReader::new(child.stdout.take().expect("stdout is piped")),
            child,
            program,
            directory,
            limits,
        })
    }

    pub(super) fn id(&self) -> Option<u32> {
        self.child.id()
    }

    /// Applies the limits and the sandbox, and returns DuckDB's version. Call it before anything else.
    pub(super) async fn restrict(&mut self) -> Result<String, StepError> {
        let directory = string(&fs::canonicalize(self.directory)?.to_string_lossy());
        let threads = self.limits.threads;
        let buffers = self.limits.buffer_bytes();
        let disk = self.limits.query.disk;
        // By default, the allocator keeps hundreds of megabytes of freed memory, which would count toward the limit.
        let retained = self.limits.memory / 16;
        // The directories cannot be set once external access is off.
        let settings = format!(
            "set autoinstall_known_extensions = false; set autoload_known_extensions = false;
             set allow_community_extensions = false; set allow_persistent_secrets = false;
             set TimeZone = 'UTC'; set threads = {threads}; set memory_limit = '{buffers}B';
             set allocator_flush_threshold = '{retained}B';
             set allocator_bulk_deallocation_flush_threshold = '{retained}B';
             set temp_directory = 'spill'; set max_temp_directory_size = '{disk}B';
             set enable_external_file_cache = false; set allowed_directories = [{directory}];
             set enable_external_access = false; set lock_configuration = true;
             select version() as version"
        );
        let row = self.row::<serde_json::Value>(&settings).await;
        let row = row.map_err(|error| unusable(self.program, &error.to_string()))?;
        Ok(row["version"].as_str().unwrap_or_default().into())
    }

    /// Runs statements and returns their output. Users' text must be [quoted](super::quote) in them.
    pub(super) async fn execute(&mut self, statements: &str) -> Result<String, StepError> {
        match self.exchange(statements).await {
            Ok(response) => Ok(response),
            Err(error)
                if matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::BrokenPipe) =>
            {
                Err(self.failure().await?)
            }
            Err(error) => Err(StepError::new(format!("cannot read DuckDB's response: {error}"))),
        }
    }

    pub(super) async fn rows<T: DeserializeOwned>(&mut self, select: &str) -> Result<Vec<T>, StepError> {
        let response = self.execute(select).await?;
        // Some versions print warnings, in color, among the rows.
        let lines =
            response.lines().map(|line| line.trim_start_matches("\x1b[00m").trim_start_matches("\x1b[0m"));
        let rows: Result<Vec<T>, _> =
            lines.filter(|line| line.starts_with("{\"")).map(serde_json::from_str).collect();
        rows.map_err(|error| unusable(self.program, &error.to_string()))
    }

    pub(super) async fn row<T: DeserializeOwned>(&mut self, select: &str) -> Result<T, StepError> {
        let mut rows = self.rows(select).await?;
        rows.pop().ok_or_else(|| unusable(self.program, "its response is empty"))
    }

    async fn exchange(&mut self, statements: &str) -> io::Result<String> {
        let request = format!("{statements};\n.print {END}\n");
        self.stdin.write_all(request.as_bytes()).await?;
        self.stdin.flush().await?;
        let mut output = (&mut self.stdout).take(MAX_RESPONSE_BYTES);
        let mut response = String::new();
        while output.read_line(&mut response).await? > 0 {
            if let Some(complete) = response.trim_end().strip_suffix(END) {
                return Ok(complete.into());
            }
        }
        Err(if output.limit() == 0 { io::ErrorKind::FileTooLarge } else { io::ErrorKind::UnexpectedEof }
            .into())
    }

    /// Explains why the program has exited.
    async fn failure(&mut self) -> io::Result<StepError> {
        let status = self.child.wait().await?;
        let file = tokio::fs::File::open(self.directory.join(ERROR_FILE)).await?;
        let mut bytes = Vec::new();
        file.take(MAX_ERROR_BYTES).read_to_end(&mut bytes).await?;
        let text = String::from_utf8_lossy(&bytes);
        // The rest quotes the generated statement and advertises flags.
        let lines =
            text.lines().take_while(|line| !line.starts_with("LINE ") && !line.starts_with("hint: -"));
        let message = Vec::from_iter(lines.flat_map(str::split_whitespace)).join(" ");
        Ok(if message.is_empty() {
            StepError::new(format!(
                "DuckDB ended unexpectedly ({status}): check that the worker has free memory"
            ))
        } else if message.contains("max_temp_directory_size") {
            self.limits.disk_error()
        } else if message.starts_with("Out of Memory") {
            self.limits.memory_error()
        } else if message.starts_with("IO Error") {
            StepError::new(format!("{message}: check the free space in the worker's TMPDIR"))
        } else if message.starts_with("Permission Error") {
            StepError::permanent(format!("a query can read only its own tables: {message}"))
        } else if message.starts_with("Conversion Error") && message.contains("field format") {
            StepError::permanent(format!(
                "{}; for a column of months or times of day, compare strftime(x, '%Y-%m') or strftime(x, '%H:%M')",
                abbreviate(&message, 600)
            ))
        } else if VERSION_DEPENDENT.iter().any(|error| message.contains(error)) {
            let error = abbreviate(message.split(". Use TRY").next().unwrap_or_default(), 600);
            StepError::permanent(format!(
                "{error}: only some versions of DuckDB refuse this; in all of them, try(…) gives a missing value"
            ))
        } else {
            StepError::permanent(abbreviate(&message, 600))
        })
    }
}

fn unusable(program: &Path, why: &str) -> StepError {
    StepError::new(format!(
        "cannot use {} as DuckDB 1.5 or newer ({why}): run `pip install --upgrade duckdb-cli`, or set DML_DUCKDB",
        program.display()
    ))
}
