//! Disks that are full, hang, or can only be read.

use super::*;

/// Runs a program that needs an administrator.
fn run(program: &str, arguments: &[&str]) -> Result<(), String> {
    match Command::new(program).args(arguments).output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(String::from_utf8_lossy(&output.stderr).trim().into()),
        Err(error) => Err(format!("`{program}`: {error}")),
    }
}

/// A file system of its own, of a few MiB.
struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    /// Mounts a tmpfs.
    fn mount() -> Self {
        Self::mount_as(&["-t", "tmpfs", "-o", "size=24m,mode=700", "tmpfs"])
    }

    /// Mounts ext4 on a loop device, which unlike tmpfs can be frozen.
    fn mount_file() -> Self {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(64 << 20).unwrap();
        let path = file.path().to_str().unwrap();
        run("mkfs.ext4", &["-q", "-F", path]).unwrap();
        Self::mount_as(&["-o", "loop", path])
    }

    fn mount_as(how: &[&str]) -> Self {
        let disk = Self(tempfile::tempdir().unwrap());
        disk.mounted(how).unwrap();
        disk
    }

    fn mounted(&self, how: &[&str]) -> Result<(), String> {
        run("mount", &[how, &[self.0.path().to_str().unwrap()]].concat())
    }

    /// Lets whoever writes wait, without an error.
    fn freeze(&self) -> Frozen<'_> {
        run("fsfreeze", &["-f", self.0.path().to_str().unwrap()]).unwrap();
        Frozen(self)
    }

    fn ballast(&self) -> std::path::PathBuf {
        self.0.path().join("ballast")
    }

    /// Writes until nothing more goes onto it.
    fn fill(&self) {
        let mut file = fs::File::create(self.ballast()).unwrap();
        for size in [1 << 20, 4096, 1] {
            while file.write_all(&vec![0; size]).is_ok() {}
        }
    }

    fn make_room(&self) {
        fs::remove_file(self.ballast()).unwrap();
    }
}

/// A disk that hangs until this is dropped. Nobody who writes there can be killed before.
struct Frozen<'a>(&'a SmallDisk);

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        let _ = run("fsfreeze", &["-u", self.0.0.path().to_str().unwrap()]);
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.0.path()).status();
    }
}

#[test]
#[ignore = "needs root, to mount file systems"]
fn a_full_disk_stops_nobody_from_reading_and_catches_up() {
    let _turn = turn();
    let disk = SmallDisk::mount();
    let mut three = Three::with_last_at(Some(&disk.0.path().join("db")));
    let (_worker, worker) = three.worker(2);
    let before: Vec<Digest> = (0..5).map(|n| upload(worker, n, PATIENCE).unwrap().id).collect();
    disk.fill();
    let mut acknowledged = vec![];
    for n in 5..7 {
        let start = Instant::now();
        match upload(worker, n, Duration::from_secs(60)) {
            Ok(view) => {
                assert!(view.replicas >= Some(2), "{view:?}");
                acknowledged.push((n, view.id));
            }
            Err(why) => assert!(why.contains("copies") || why.contains("space"), "{why}"),
        }
        let (took, good) = (start.elapsed(), acknowledged.len());
        say(&format!("full disk: upload {n} took {took:.1?}; {good} acknowledged"));
        (0..5).for_each(|n| read_back(worker, n).unwrap());
    }
    assert!(three.log(2).contains("no space left"), "it says nothing of its full disk:\n{}", three.log(2));
    know_each_other(&three.dbs).unwrap();
    let lack_copies = |some: bool| {
        let url = format!("http://{worker}");
        let output = program(DML).args(["--cluster", &url, "cluster"]).output().unwrap();
        let told = String::from_utf8_lossy(&output.stdout).into_owned();
        let lacking = told.trim_end().ends_with(" copies");
        if output.status.success() && lacking == some { Ok(()) } else { Err(told) }
    };
    until(PATIENCE, "`dml cluster` shows what lacks copies", || lack_copies(true));
    // It can start again, too.
    three.kill(2);
    three.run(2);
    three.meet();
    disk.make_room();
    let after = upload(worker, 9, PATIENCE).unwrap();
    let all = before.into_iter().chain(acknowledged.iter().map(|(_, id)| *id)).chain([after.id]);
    let all: Vec<Digest> = all.collect();
    until_copied(Duration::from_secs(40), three.dbs[0], all.iter().copied(), 3);
    all.iter().for_each(|id| really_held(three.dbs[0], *id).unwrap());
    until(PATIENCE, "nothing lacks copies", || lack_copies(false));
    acknowledged.iter().for_each(|(n, _)| read_back(worker, *n).unwrap());
    read_back(worker, 9).unwrap();
}

#[test]
#[ignore = "needs root, to mount file systems"]
fn a_disk_that_hangs_keeps_nobody_from_working() {
    let _turn = turn();
    let disk = SmallDisk::mount_file();
    let three = Three::with_last_at(Some(&disk.0.path().join("db")));
    let (_worker, worker) = three.worker(2);
    let before = upload(worker, 0, PATIENCE).unwrap().id;
    let frozen = disk.freeze();
    let start = Instant::now();
    let meanwhile = upload(worker, 1, Duration::from_secs(60)).unwrap();
    say(&format!("a disk that hangs: an upload took {:.1?}", start.elapsed()));
    (0..2).for_each(|n| train(worker, n, Duration::from_secs(60)));
    say(&format!("a disk that hangs: two trainings ended after {:.1?}", start.elapsed()));
    assert!(three.log(2).contains("the disk has not answered"), "{}", three.log(2));
    drop(frozen);
    until_copied(Duration::from_secs(90), three.dbs[0], [before, meanwhile.id], 3);
    (0..2).for_each(|n| read_back(worker, n).unwrap());
}

#[test]
#[ignore = "needs root, to mount file systems"]
fn a_node_on_a_read_only_disk_says_so_and_the_others_go_on() {
    let _turn = turn();
    let disk = SmallDisk::mount();
    let mut three = Three::with_last_at(Some(&disk.0.path().join("db")));
    let (_worker, worker) = three.worker(0);
    let before = upload(worker, 0, PATIENCE).unwrap().id;
    assert!(three.end(2).success());
    disk.mounted(&["-o", "remount,ro"]).unwrap();
    let told = refuses_to_start(three.command(2));
    assert!(told.contains("ead-only") && told.contains(disk.0.path().to_str().unwrap()), "{told}");
    let meanwhile = upload(worker, 1, PATIENCE).unwrap();
    assert_eq!(meanwhile.replicas, Some(2));
    disk.mounted(&["-o", "remount,rw"]).unwrap();
    three.run(2);
    three.meet();
    until_copied(PATIENCE, three.dbs[2], [before, meanwhile.id], 3);
    (0..2).for_each(|n| read_back(worker, n).unwrap());
}
