//! Units of launchd on macOS, and of systemd elsewhere.

use std::{
    env, fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use super::{Unit, call};

const IS_LAUNCHD: bool = cfg!(target_os = "macos");

fn home() -> io::Result<PathBuf> {
    env::home_dir().ok_or_else(|| io::Error::other("there is no home directory"))
}

pub(super) fn file(name: &str) -> io::Result<PathBuf> {
    if IS_LAUNCHD {
        return Ok(home()?.join(format!("Library/LaunchAgents/{name}.plist")));
    }
    let chosen = env::var_os("XDG_CONFIG_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let configuration = chosen.map_or_else(|| home().map(|home| home.join(".config")), Ok)?;
    Ok(configuration.join(format!("systemd/user/{name}.service")))
}

pub(super) fn render(unit: &Unit) -> io::Result<Vec<u8>> {
    let path = env::var("PATH").unwrap_or_default().replace(char::is_control, "");
    if IS_LAUNCHD {
        let log = home()?.join(format!("Library/Logs/{}.log", unit.name));
        return Ok(unit.for_launchd(&path, &log.to_string_lossy()).into());
    }
    Ok(unit.for_systemd(&path).into())
}

/// Returns the link that `systemctl enable` would create. That command needs a running manager, which `ssh` may lack.
fn wanted_link(name: &str, file: &Path) -> PathBuf {
    file.with_file_name(format!("default.target.wants/{name}.service"))
}

fn systemctl(arguments: &[&str]) -> io::Result<()> {
    call(Command::new("systemctl").arg("--user").args(arguments))
}

/// Makes the unit start at the next login. For launchd, its file is enough.
pub(super) fn enable(name: &str, file: &Path) -> io::Result<()> {
    if IS_LAUNCHD {
        return Ok(());
    }
    let link = wanted_link(name, file);
    fs::create_dir_all(link.with_file_name(""))?;
    let _ = fs::remove_file(&link);
    symlink(file, link)
}

pub(super) fn start(name: &str, file: &Path) -> io::Result<()> {
    if IS_LAUNCHD {
        return call(Command::new("launchctl").arg("load").arg(file));
    }
    systemctl(&["daemon-reload"])?;
    systemctl(&["start", &format!("{name}.service")])
}

/// Stops the unit, and undoes [`enable`]. Stopping fails if the manager has never loaded the unit.
pub(super) async fn uninstall(name: &str, file: &Path, _data: &Path) -> io::Result<()> {
    if IS_LAUNCHD {
        let _ = call(Command::new("launchctl").arg("unload").arg(file));
    } else {
        let _ = systemctl(&["stop", &format!("{name}.service")]);
        let _ = fs::remove_file(wanted_link(name, file));
    }
    Ok(())
}

pub(super) fn detach(_: &Unit) -> io::Result<()> {
    Err(io::Error::other("only a scheduled task of Windows detaches"))
}
