//! `dml up --at-login`: lets the system start a data directory's `dml up` for this user, without a terminal.

#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod system;
mod unit;

use std::{
    env, fs,
    io::{self, Write},
    path::Path,
    process::Command,
    time::Duration,
};

use dml_net::view::MachineRole;
use serde_json::json;
use tokio::time::{sleep, timeout};

use self::unit::Unit;
use crate::cli::{
    args::{AtLogin, UpArgs},
    attach::{self, Profile},
    connect::ConnectOptions,
    console::Console,
    error::CliError,
    machine,
    saved_cluster::{self, Machine},
};

const FLAG: &str = "--at-login";

/// The time that the unit's process has to start or to stop.
const TRANSITION_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns `false` if the option comes from a configuration file, which the unit's own process reads too.
pub(crate) fn is_on_command_line() -> bool {
    env::args_os().any(|word| word.as_encoded_bytes().starts_with(FLAG.as_bytes()))
}

/// Installs and starts the unit, or removes it.
pub(crate) async fn run(
    console: &Console,
    connection: &ConnectOptions,
    mode: AtLogin,
    args: &UpArgs,
) -> Result<(), CliError> {
    let data = &connection.data;
    match mode {
        AtLogin::On => install(console, connection, args).await,
        AtLogin::Detach => system::detach(&Unit::of_command_line(data)?).map_err(failed),
        AtLogin::Off => {
            let was_installed = remove(data).await?;
            console.show(&json!({ "at_login": false, "removed": was_installed }), || match was_installed {
                true => format!("{} no longer starts at login", data.display()),
                false => format!("{} was not set to start at login", data.display()),
            })
        }
    }
}

/// Stops and removes a directory's unit. Returns `false` if it has none.
pub(crate) async fn remove(data: &Path) -> Result<bool, CliError> {
    let name = unit::name(data)?;
    let Some(file) = system::file(&name).ok().filter(|file| file.exists()) else { return Ok(false) };
    system::uninstall(&name, &file, data).await.and_then(|()| fs::remove_file(&file)).map_err(failed)?;
    Ok(true)
}

async fn install(console: &Console, connection: &ConnectOptions, args: &UpArgs) -> Result<(), CliError> {
    let data = &connection.data;
    check(console, connection, args)?;
    let unit = Unit::of_command_line(data)?;
    let file = system::file(&unit.name).map_err(failed)?;
    remove(data).await?;
    // The unit lacks `--share`, and must not serve the directory without authentication.
    if args.share {
        machine::share_for_later(console, data, args).await?;
    }
    let write = || {
        fs::create_dir_all(file.with_file_name(""))?;
        program::identity::create_private(&file)?.write_all(&system::render(&unit)?)?;
        system::enable(&unit.name, &file).inspect_err(|_| drop(fs::remove_file(&file)))
    };
    write().map_err(failed)?;

    let installed = format!("{} starts at every login, through {}", data.display(), file.display());
    let (link, outcome) = if attach::is_held(data) {
        (None, "Another process has it open. To start it now, stop that, and repeat this command.".into())
    } else if let Err(error) = system::start(&unit.name, &file) {
        console.eprint(&format!(
            "warning: the system cannot start it now, and may not at login either: {error}"
        ));
        (None, String::new())
    } else {
        let link = wait_for_link(data, &unit.name).await?;
        let outcome = if console.shows_secrets() {
            format!("It is running now. This link opens its console:\n\n  {link}")
        } else {
            "It is running now. To see the link to its console, repeat this command in a terminal.".into()
        };
        (Some(link), outcome)
    };
    let document = json!({ "at_login": true, "unit": file, "console": link });
    let next = if args.share { "\n\nTo add a machine, run `dml invite`." } else { "" };
    console.show(&document, || format!("{installed}\n{outcome}{next}"))
}

/// Refuses what a unit cannot serve, and names the settings that it will lack.
fn check(console: &Console, connection: &ConnectOptions, args: &UpArgs) -> Result<(), CliError> {
    if connection.cluster.is_some() {
        return Err(CliError::usage(format!(
            "{FLAG} concerns this machine, and cannot be used with --cluster"
        )));
    }
    if Machine::load(&connection.data)?.is_some_and(|machine| machine.role == MachineRole::Client) {
        return Err(CliError::usage("this machine is a client of a cluster, and has no node to start"));
    }
    connection.resources(&args.resources)?;
    if args.share || saved_cluster::is_shared(&connection.data) {
        machine::check_options(connection, args)?;
    }
    let options = Vec::from_iter(unit::options_from_variables().into_iter().map(|(variable, _)| variable));
    let names = env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let is_lost =
        |name: &String| (name.starts_with("DML_") || name.starts_with("AWS_")) && !options.contains(name);
    let lost = Vec::from_iter(names.filter(is_lost));
    if !lost.is_empty() {
        console.eprint(&format!("warning: the unit does not get this terminal's {}", lost.join(", ")));
    }
    Ok(())
}

/// Waits until the unit's process serves, and returns the address of its console.
async fn wait_for_link(data: &Path, name: &str) -> Result<String, CliError> {
    let link = async {
        loop {
            let profile = attach::running_holder(data).await;
            let link = |profile: Profile| profile.url().map(String::from).or(profile.console);
            if let Some(link) = profile.and_then(link) {
                return link;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(TRANSITION_TIMEOUT, link).await.map_err(|_| {
        CliError::failed(format!("the unit {name} is installed, but has not started")).hint(format!(
            "run this command without {FLAG} to see why, or remove the unit with `dml up {FLAG}=off`"
        ))
    })
}

/// Runs a program of the system, and fails with its output.
fn call(command: &mut Command) -> io::Result<()> {
    let program = command.get_program().display().to_string();
    let output =
        command.output().map_err(|error| io::Error::other(format!("cannot run {program}: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    let text = [output.stderr, output.stdout].concat();
    Err(io::Error::other(format!("{program}: {}", String::from_utf8_lossy(&text).trim())))
}

fn failed(error: io::Error) -> CliError {
    CliError::failed(format!("cannot change what starts at login: {error}"))
}
