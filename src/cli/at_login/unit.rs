//! The login unit: a command line, and its definition for systemd, launchd and the Task Scheduler.

use std::{
    env,
    ffi::OsString,
    path::{self, Path, PathBuf},
};

use clap::CommandFactory;
use dml_core::Digest;

use super::FLAG;
use crate::cli::{args::Args, error::CliError};

/// One directory's `dml up`.
pub(super) struct Unit {
    pub(super) name: String,
    pub(super) program: String,
    pub(super) arguments: Vec<String>,
    /// The working directory, to which paths among the arguments are relative.
    pub(super) directory: String,
}

/// Returns the name of a data directory's unit, which does not depend on whether the directory still exists.
pub(super) fn name(data: &Path) -> Result<String, CliError> {
    let data = PathBuf::from(absolute(data)?);
    let resolve =
        |ancestor: &Path| Some(ancestor.canonicalize().ok()?.join(data.strip_prefix(ancestor).ok()?));
    let resolved = data.ancestors().find_map(resolve).unwrap_or_else(|| data.clone());
    Ok(format!("dml-{}", &Digest::of(absolute(&resolved)?.as_bytes()).to_string()[..8]))
}

/// Returns each variable that sets an option of `dml up`, with the equivalent argument unless it turns a switch off.
/// A token is left out, because other users can see arguments.
pub(super) fn options_from_variables() -> Vec<(String, Option<String>)> {
    let program = Args::command();
    let own = program.find_subcommand("up").into_iter().flat_map(clap::Command::get_arguments);
    let convert = |option: &clap::Arg| {
        let variable = option.get_env()?.to_str()?;
        let flag = option.get_long().filter(|flag| *flag != "token")?;
        let value = env::var(variable).ok().filter(|value| !value.is_empty())?;
        let argument = match option.get_action().takes_values() {
            true => Some(format!("--{flag}={value}")),
            false => (value == "true").then(|| format!("--{flag}")),
        };
        Some((variable.into(), argument))
    };
    program.get_arguments().chain(own).filter_map(convert).collect()
}

fn absolute(path: &Path) -> Result<String, CliError> {
    let absolute = path::absolute(path).map_err(|error| CliError::file(path, &error))?;
    text(PathBuf::from_iter(absolute.components()).into())
}

fn text(word: OsString) -> Result<String, CliError> {
    let text = word.to_str().filter(|text| !text.contains(char::is_control)).map(String::from);
    text.ok_or_else(|| CliError::usage(format!("{word:?} cannot be saved, because it is not printable text")))
}

impl Unit {
    /// Returns the unit that repeats this process's command, without the options that concern only its terminal.
    pub(super) fn of_command_line(data: &Path) -> Result<Self, CliError> {
        let mut arguments = env::args_os().skip(1).map(text).collect::<Result<Vec<_>, _>>()?;
        arguments.retain(|word| !word.starts_with(FLAG) && !["--share", "--json"].contains(&word.as_str()));
        let data_option = format!("--data={}", absolute(data)?);
        let from_variables = options_from_variables().into_iter().filter_map(|(_, option)| option);
        for option in [data_option].into_iter().chain(from_variables) {
            let flag = option.split('=').next();
            if !arguments.iter().any(|word| word.split('=').next() == flag) {
                arguments.push(text(option.into())?);
            }
        }
        let program = env::current_exe().map_err(super::failed)?;
        Ok(Self {
            name: name(data)?,
            program: absolute(&program)?,
            arguments,
            directory: absolute(Path::new("."))?,
        })
    }

    /// Returns a systemd user unit. `path` is the `PATH` in which it finds DuckDB and the allowed programs.
    #[cfg(any(unix, test))]
    pub(super) fn for_systemd(&self, path: &str) -> String {
        // See systemd.syntax(7). `%` starts a specifier, and `$` a variable in an argument.
        let quoted =
            |word: &str| format!("\"{}\"", word.replace('\\', r"\\").replace('"', "\\\"").replace('%', "%%"));
        let arguments =
            Vec::from_iter(self.arguments.iter().map(|word| quoted(word).replace('$', "$$"))).join(" ");
        let (program, path) = (quoted(&self.program), quoted(&format!("PATH={path}")));
        let directory = self.directory.replace('%', "%%");
        format!(
            "[Unit]
Description=DML
StartLimitIntervalSec=0

[Service]
ExecStart={program} {arguments}
WorkingDirectory={directory}/.
Environment={path}
# The output has a secret link.
StandardOutput=null
StandardError=journal
KillMode=mixed
Restart=on-failure
RestartSec=10

[Install]
WantedBy=default.target
"
        )
    }

    /// Returns a launchd agent, which writes its errors to `log`.
    #[cfg(any(unix, test))]
    pub(super) fn for_launchd(&self, path: &str, log: &str) -> String {
        let string = |text: &str| format!("<string>{}</string>", escape_xml(text));
        let words =
            String::from_iter([&self.program].into_iter().chain(&self.arguments).map(|word| string(word)));
        let [label, directory, path, log] = [&self.name, &self.directory, path, log].map(string);
        format!(
            r#"<?xml version="1.0" encoding="UTF-8"?>
<plist version="1.0">
<dict>
  <key>Label</key>{label}
  <key>ProgramArguments</key><array>{words}</array>
  <key>WorkingDirectory</key>{directory}
  <key>EnvironmentVariables</key><dict><key>PATH</key>{path}</dict>
  <key>StandardErrorPath</key>{log}
  <key>RunAtLoad</key><true/>
  <key>KeepAlive</key><dict><key>SuccessfulExit</key><false/></dict>
</dict>
</plist>
"#
        )
    }

    /// Returns a scheduled task of `user`. By default, a task would not start on battery, and would end after three days.
    #[cfg(any(windows, test))]
    pub(super) fn for_task_scheduler(&self, user: &str) -> String {
        let words = Vec::from_iter(self.arguments.iter().map(|word| crate::cli::shell::double_quoted(word)));
        let arguments = format!("{} {FLAG}=detach", words.join(" "));
        let [user, program, arguments, directory] =
            [user, &self.program, &arguments, &self.directory].map(escape_xml);
        format!(
            r#"<?xml version="1.0" encoding="UTF-16"?>
<Task version="1.2" xmlns="http://schemas.microsoft.com/windows/2004/02/mit/task">
  <Triggers><LogonTrigger><UserId>{user}</UserId></LogonTrigger></Triggers>
  <Principals>
    <Principal id="Author"><UserId>{user}</UserId><LogonType>InteractiveToken</LogonType></Principal>
  </Principals>
  <Settings>
    <DisallowStartIfOnBatteries>false</DisallowStartIfOnBatteries>
    <StopIfGoingOnBatteries>false</StopIfGoingOnBatteries>
    <ExecutionTimeLimit>PT0S</ExecutionTimeLimit>
    <Priority>5</Priority>
  </Settings>
  <Actions Context="Author">
    <Exec>
      <Command>{program}</Command>
      <Arguments>{arguments}</Arguments>
      <WorkingDirectory>{directory}</WorkingDirectory>
    </Exec>
  </Actions>
</Task>
"#
        )
    }
}

fn escape_xml(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_stay_text_in_every_format() {
        let arguments = ["up", r#"R&D 5% $a "b"\"#].map(String::from).into();
        let unit =
            Unit { name: "dml-1".into(), program: "/a b/dml".into(), arguments, directory: "/<c>".into() };
        assert!(unit.for_systemd("/bin").contains(r#"ExecStart="/a b/dml" "up" "R&D 5%% $$a \"b\"\\""#));
        let agent = unit.for_launchd("/bin", "/log");
        assert!(agent.contains(r#"<string>up</string><string>R&amp;D 5% $a "b"\</string></array>"#));
        let task = unit.for_task_scheduler("me");
        assert!(task.contains(r#"<Arguments>"up" "R&amp;D 5% $a ""b""\\" --at-login=detach</Arguments>"#));
        assert!(agent.contains("/&lt;c&gt;") && task.contains("/&lt;c&gt;"));
    }

    #[test]
    fn spellings_of_a_directory_share_a_unit() {
        let [plain, dotted, other] =
            [".dml", "./src/../.dml/", "other"].map(|data| name(Path::new(data)).unwrap());
        assert!(plain == dotted && plain != other);
    }
}
