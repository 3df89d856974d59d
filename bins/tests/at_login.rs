//! `dml up --at-login` on Linux. A script stands in for `systemctl`, and runs the unit's command.

use std::{fs, os::unix::fs::PermissionsExt, path::PathBuf, process::Command};

use crate::support::{
    clean,
    cluster::DML,
    machine::{Machine, line},
};

const SYSTEMCTL: &str = r#"#!/bin/sh
cd "$HOME"
case $2 in
start)
    unit=.config/systemd/user/$3
    cd "$(sed -n 's/^WorkingDirectory=//p' "$unit")"
    eval "exec $(sed -n 's/^ExecStart=//p' "$HOME/$unit") >/dev/null 2>&1" &
    echo $! >"$HOME/pid" ;;
stop)
    kill "$(cat pid)"
    while grep -qs '^State:.[^Z]' "/proc/$(cat pid)/status"; do sleep 0.1; done ;;
esac
"#;

/// A home directory with the script, whose unit is stopped on drop.
struct Home(tempfile::TempDir);

impl Home {
    fn new(script: &str) -> Self {
        let home = tempfile::tempdir().unwrap();
        // A file that this process writes could still be open in a child of another test, and so fail to start.
        let write = r#"printf %s "$1" >systemctl"#;
        assert!(
            Command::new("sh")
                .args(["-c", write, "sh", script])
                .current_dir(&home)
                .status()
                .unwrap()
                .success()
        );
        fs::set_permissions(home.path().join("systemctl"), fs::Permissions::from_mode(0o700)).unwrap();
        Self(home)
    }

    fn machine(&self) -> Machine<'_> {
        Machine::new(|| {
            let mut command = Command::new(DML);
            clean(&mut command).env("HOME", self.0.path()).env_remove("XDG_CONFIG_HOME");
            command.env("PATH", format!("{}:/usr/bin:/bin", self.0.path().display()));
            command
        })
    }

    /// Returns the units that start at login.
    fn wanted(&self) -> Vec<PathBuf> {
        let links = fs::read_dir(self.0.path().join(".config/systemd/user/default.target.wants")).unwrap();
        links.map(|link| link.unwrap().path().canonicalize().unwrap()).collect()
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        let _ = Command::new(self.0.path().join("systemctl"))
            .args(["--user", "stop"])
            .env("HOME", self.0.path())
            .output();
    }
}

#[test]
fn a_member_runs_from_its_unit_until_that_is_removed() {
    let home = Home::new(SYSTEMCTL);
    let machine = home.machine();
    machine.ok("up --share --at-login --listen 127.0.0.1:0");
    line(&machine.ok("invite"), "dml join");
    machine.refuses("up --at-login --workers 2", "--workers");
    machine.wait_for_nodes(1, 1);

    let install = "up --at-login --listen 127.0.0.1:0 --label desk";
    let installed = machine.json(install);
    assert!(installed["console"].as_str().unwrap().starts_with("http://localhost:"), "{installed}");
    assert_eq!(home.wanted(), [PathBuf::from(installed["unit"].as_str().unwrap())]);
    let unit = fs::read_to_string(&home.wanted()[0]).unwrap();
    assert!(
        unit.contains("--slots=1") && unit.contains("--no-discovery"),
        "variables become options: {unit}"
    );
    machine.wait_for_nodes(1, 1);
    assert!(machine.ok("cluster --json").contains("\"desk\""));

    assert_eq!(machine.json("up --at-login=off")["removed"], true);
    assert!(home.wanted().is_empty());
    machine.refuses("dataset ls", "dml up");
    assert_eq!(machine.json("up --at-login=off")["removed"], false);

    machine.ok(install);
    machine.ok("leave");
    assert!(home.wanted().is_empty());
}

#[test]
#[ignore = "needs systemd-analyze"]
fn systemd_accepts_a_unit_that_cannot_start_yet() {
    let home = Home::new("#!/bin/sh\necho no bus >&2\nexit 1\n");
    let output = home.machine().command("up --at-login --data a%b$c\"é").output().unwrap();
    assert!(output.status.success() && String::from_utf8_lossy(&output.stderr).contains("systemctl: no bus"));
    let unit = home.wanted().remove(0);
    let verified = Command::new("systemd-analyze").args(["verify", "--man=no"]).arg(&unit).output().unwrap();
    let complaints = String::from_utf8_lossy(&verified.stderr);
    assert!(verified.status.success() && !complaints.contains("dml-"), "{complaints}");
}
