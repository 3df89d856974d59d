//! Full, hanging and read-only disks.

use super::*;

/// Runs a program that requires root.
fn run(program: &str, arguments: &[&str]) -> Result<(), String> {
    match Command::new(program).args(arguments).output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(String::from_utf8_lossy(&output.stderr).trim().into()),
        Err(error) => Err(format!("`{program}`: {error}")),
    }
}

/// A small, separately mounted file system.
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

    /// Makes writes block without failing.
    fn freeze(&self) -> Frozen<'_> {
        run("fsfreeze", &["-f", self.0.path().to_str().unwrap()]).unwrap();
        Frozen(self)
    }

    fn ballast(&self) -> std::path::PathBuf {
        self.0.path().join("ballast")
    }

    /// Fills the file system completely.
    fn fill(&self) {
        let mut file = fs::File::create(self.ballast()).unwrap();
        for size in [1 << 20, 4096, 1] {
            while file.write_all(&vec![0; size]).is_ok() {}
        }
    }

    fn free_space(&self) {
        fs::remove_file(self.ballast()).unwrap();
    }
}

/// A guard that keeps a disk frozen. A process that is blocked on the disk cannot be killed until the guard
/// is dropped.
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
fn a_node_with_a_full_disk_serves_reads_and_catches_up() {
    let _lock = lock_cluster();
    let disk = SmallDisk::mount();
    let mut db_cluster = DbCluster::with_last_at(Some(&disk.0.path().join("db")));
    let (_worker, worker) = db_cluster.worker(2);
    let before: Vec<Digest> = (0..5).map(|n| upload(worker, n, TIMEOUT).unwrap().id).collect();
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
        let took = start.elapsed();
        let good = acknowledged.len();
        eprint_uncaptured(&format!("full disk: upload {n} took {took:.1?}; {good} acknowledged"));
        (0..5).for_each(|n| read_back(worker, n).unwrap());
    }
    assert!(
        db_cluster.log(2).contains("no space left"),
        "the full disk is not logged:\n{}",
        db_cluster.log(2)
    );
    membership_converged(&db_cluster.dbs).unwrap();
    let is_under_replicated = |some: bool| {
        let url = format!("http://{worker}");
        let output = program(DML).args(["--cluster", &url, "cluster"]).output().unwrap();
        let message = String::from_utf8_lossy(&output.stdout).into_owned();
        let lacking = message.trim_end().ends_with(" under-replicated");
        if output.status.success() && lacking == some { Ok(()) } else { Err(message) }
    };
    until(TIMEOUT, "`dml cluster` shows under-replicated data", || is_under_replicated(true));
    // The node can also restart with a full disk.
    db_cluster.kill(2);
    db_cluster.run(2);
    db_cluster.wait_for_membership();
    disk.free_space();
    let after = upload(worker, 9, TIMEOUT).unwrap();
    let all = before.into_iter().chain(acknowledged.iter().map(|(_, id)| *id)).chain([after.id]);
    let all: Vec<Digest> = all.collect();
    until_replicated(Duration::from_secs(40), db_cluster.dbs[0], all.iter().copied(), 3);
    all.iter().for_each(|id| verify_replicas(db_cluster.dbs[0], *id).unwrap());
    until(TIMEOUT, "nothing is under-replicated", || is_under_replicated(false));
    acknowledged.iter().for_each(|(n, _)| read_back(worker, *n).unwrap());
    read_back(worker, 9).unwrap();
}

#[test]
#[ignore = "needs root, to mount file systems"]
fn a_hanging_disk_does_not_block_the_cluster() {
    let _lock = lock_cluster();
    let disk = SmallDisk::mount_file();
    let db_cluster = DbCluster::with_last_at(Some(&disk.0.path().join("db")));
    let (_worker, worker) = db_cluster.worker(2);
    let before = upload(worker, 0, TIMEOUT).unwrap().id;
    let frozen = disk.freeze();
    let start = Instant::now();
    let meanwhile = upload(worker, 1, Duration::from_secs(60)).unwrap();
    eprint_uncaptured(&format!("hanging disk: an upload took {:.1?}", start.elapsed()));
    (0..2).for_each(|n| train(worker, n, Duration::from_secs(60)));
    eprint_uncaptured(&format!("hanging disk: two trainings ended after {:.1?}", start.elapsed()));
    // The cluster bypasses a slow disk before it counts as hung, which takes 10 s.
    until(Duration::from_secs(15), "the hang is logged", || {
        let log = db_cluster.log(2);
        log.contains("the disk has not responded").then_some(()).ok_or(log)
    });
    drop(frozen);
    until_replicated(Duration::from_secs(90), db_cluster.dbs[0], [before, meanwhile.id], 3);
    (0..2).for_each(|n| read_back(worker, n).unwrap());
}

#[test]
#[ignore = "needs root, to mount file systems"]
fn a_read_only_disk_is_reported_and_other_nodes_continue() {
    let _lock = lock_cluster();
    let disk = SmallDisk::mount();
    let mut db_cluster = DbCluster::with_last_at(Some(&disk.0.path().join("db")));
    let (_worker, worker) = db_cluster.worker(0);
    let before = upload(worker, 0, TIMEOUT).unwrap().id;
    assert!(db_cluster.end(2).success());
    disk.mounted(&["-o", "remount,ro"]).unwrap();
    let message = refuses_to_start(db_cluster.command(2));
    assert!(message.contains("ead-only") && message.contains(disk.0.path().to_str().unwrap()), "{message}");
    let meanwhile = upload(worker, 1, TIMEOUT).unwrap();
    assert_eq!(meanwhile.replicas, Some(2));
    disk.mounted(&["-o", "remount,rw"]).unwrap();
    db_cluster.run(2);
    db_cluster.wait_for_membership();
    until_replicated(TIMEOUT, db_cluster.dbs[2], [before, meanwhile.id], 3);
    (0..2).for_each(|n| read_back(worker, n).unwrap());
}
