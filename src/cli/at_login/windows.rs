//! Scheduled tasks. A task's program gets a window, so it only starts the real process, which has none.

use std::{
    env, fs, io,
    os::windows::process::CommandExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use tokio::time::{sleep, timeout};

use super::{POLL_INTERVAL, TRANSITION_TIMEOUT, Unit, call};
use crate::cli::attach;

const CREATE_NO_WINDOW: u32 = 0x0800_0000;

fn variable(name: &str) -> io::Result<String> {
    env::var(name).map_err(|_| io::Error::other(format!("{name} is not set")))
}

/// Returns the path of a task's definition. The ID and the errors of its latest process are beside it.
pub(super) fn file(name: &str) -> io::Result<PathBuf> {
    Ok(Path::new(&variable("LOCALAPPDATA")?).join("dml").join(format!("{name}.xml")))
}

pub(super) fn render(unit: &Unit) -> io::Result<Vec<u8>> {
    let user = format!(r"{}\{}", variable("USERDOMAIN")?, variable("USERNAME")?);
    let text = format!("\u{feff}{}", unit.for_task_scheduler(&user));
    Ok(text.encode_utf16().flat_map(u16::to_le_bytes).collect())
}

pub(super) fn enable(name: &str, file: &Path) -> io::Result<()> {
    call(Command::new("schtasks").args(["/Create", "/F", "/TN", name, "/XML"]).arg(file))
}

pub(super) fn start(name: &str, _file: &Path) -> io::Result<()> {
    call(Command::new("schtasks").args(["/Run", "/TN", name]))
}

/// Deletes the task, and stops its process. One that the user has started in a terminal stays.
pub(super) async fn uninstall(name: &str, file: &Path, data: &Path) -> io::Result<()> {
    let deleted = call(Command::new("schtasks").args(["/Delete", "/F", "/TN", name]));
    // The user may have deleted it already.
    if deleted.is_err() && call(Command::new("schtasks").args(["/Query", "/TN", name])).is_ok() {
        return deleted;
    }
    let started = fs::read_to_string(file.with_extension("pid")).ok().and_then(|text| text.parse().ok());
    let holder = attach::running_holder(data).await.map(|holder| holder.pid);
    // The request fails if the process has ended.
    if started.is_some_and(|process| program::signal::request_stop(process).is_ok()) && holder == started {
        let stopped = async {
            while attach::is_held(data) {
                sleep(POLL_INTERVAL).await;
            }
        };
        // A waiting command may take the directory over.
        let _ = timeout(TRANSITION_TIMEOUT, stopped).await;
    }
    let _ = fs::remove_file(file.with_extension("pid"));
    Ok(())
}

pub(super) fn detach(unit: &Unit) -> io::Result<()> {
    let file = file(&unit.name)?;
    let mut command = Command::new(&unit.program);
    command.args(&unit.arguments).creation_flags(CREATE_NO_WINDOW);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(fs::File::create(file.with_extension("log"))?);
    fs::write(file.with_extension("pid"), command.spawn()?.id().to_string())
}
