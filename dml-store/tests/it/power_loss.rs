//! Cuts the power at thousands of points, and checks that acknowledged writes survive and that no write is partly applied.
//!
//! `DML_STORE_SEED=n cargo test -p dml-store --test it power_loss::` replays one seed. Checkpoints run in the background, so
//! the point of failure may vary slightly between runs.

use std::{collections::BTreeMap, thread, time::Duration};

use dml_core::{Digest, Record, rng};
use dml_store::{Disk, DiskStore, Store, StoreError, WriteBatch, sim::SimDisk};

type Records = BTreeMap<Digest, Vec<u8>>;

/// The expected contents of the store: acknowledged writes, and the write in flight, which may or may not survive.
#[derive(Default)]
struct ExpectedState {
    records: Records,
    /// The records if the in-flight commit took effect.
    records_after: Option<Records>,
    blobs: BTreeMap<Digest, Vec<u8>>,
    /// The blob of the in-flight put or removal.
    blob_in_doubt: Option<Digest>,
    setting: Option<Vec<u8>>,
    setting_after: Option<Vec<u8>>,
}

#[derive(Default)]
struct CrashStats {
    crashes: u64,
    crashes_at_open: u64,
    acknowledged: u64,
}

struct SeededRng {
    seed: u64,
    draws: u64,
}

impl SeededRng {
    fn below(&mut self, n: u64) -> u64 {
        self.draws += 1;
        rng::below(self.seed, self.draws, n)
    }

    fn bytes(&mut self) -> Vec<u8> {
        // The largest value exceeds a log segment, which forces a write-through.
        let length = match self.below(200) {
            0 => 300_000,
            n => [0, 1, 100, 511, 512, 513, 5000, 20_000][n as usize % 8],
        };
        let start = self.below(1 << 40);
        (0..length).map(|i| rng::draw(start, i / 8) as u8).collect()
    }
}

fn key(n: u64) -> Digest {
    Digest::of(&n.to_le_bytes())
}

/// Runs random operations until the power fails.
fn run_workload(
    store: &dyn Store,
    random: &mut SeededRng,
    model: &mut ExpectedState,
    stats: &mut CrashStats,
) -> Result<(), StoreError> {
    loop {
        match random.below(10) {
            0..4 => {
                let mut after = model.records.clone();
                let batch: Vec<(Digest, Option<Vec<u8>>)> = (0..1 + random.below(6))
                    .map(|_| (key(random.below(40)), (random.below(4) > 0).then(|| random.bytes())))
                    .collect();
                apply(&mut after, &batch);
                model.records_after = Some(after.clone());
                store.commit(&batch)?;
                model.records = after;
                model.records_after = None;
            }
            4..8 => {
                // Half of the blobs come from a small fixed set, so that existing and removed blobs are stored again.
                let mut known = SeededRng { seed: 7, draws: random.below(20) * 100 };
                let bytes = if random.below(2) == 0 { known.bytes() } else { random.bytes() };
                let digest = Digest::of(&bytes);
                let existed = model.blobs.contains_key(&digest);
                model.blob_in_doubt = (!existed).then_some(digest);
                store.put_blob(digest, &bytes)?;
                model.blob_in_doubt = None;
                model.blobs.insert(digest, bytes);
            }
            8 => {
                if let Some(digest) = model.blobs.keys().next().copied() {
                    model.blob_in_doubt = Some(digest);
                    model.blobs.remove(&digest);
                    store.remove_blob(digest, Duration::ZERO)?;
                    model.blob_in_doubt = None;
                }
            }
            _ => {
                let value = random.bytes();
                model.setting_after = Some(value.clone());
                store.set_setting("generation", &value)?;
                model.setting = Some(value);
                model.setting_after = None;
            }
        }
        stats.acknowledged += 1;
    }
}

fn apply(records: &mut Records, batch: &WriteBatch) {
    for (key, value) in batch {
        match value {
            Some(value) => records.insert(*key, value.clone()),
            None => records.remove(key),
        };
    }
}

/// Compares the store with the model, and updates the model with the outcome of the in-flight write.
fn check(store: &dyn Store, model: &mut ExpectedState) -> Result<(), String> {
    let text = |error: StoreError| error.to_string();
    let records: Records = store.records().map_err(text)?.into_iter().collect();
    if records != model.records && model.records_after.as_ref() != Some(&records) {
        return Err(
            "the records match neither the state before the last commit nor the state after it".into()
        );
    }
    model.records = records;
    model.records_after = None;
    for (digest, bytes) in &model.blobs {
        if store.blob(*digest).map_err(text)?.as_ref() != Some(bytes) {
            return Err(format!("the acknowledged blob {digest:?} is missing"));
        }
    }
    for info in store.blobs().map_err(text)? {
        let bytes = store.blob(info.digest).map_err(text)?.ok_or("a listed blob is missing")?;
        if !model.blobs.contains_key(&info.digest) && model.blob_in_doubt != Some(info.digest) {
            return Err(format!("the removed blob {:?} reappeared", info.digest));
        }
        model.blobs.insert(info.digest, bytes);
    }
    model.blob_in_doubt = None;
    let setting = store.setting("generation").map_err(text)?;
    if setting != model.setting && setting != model.setting_after {
        return Err("the setting has neither its old nor its new value".into());
    }
    model.setting = setting;
    model.setting_after = None;
    Ok(())
}

fn run(seed: u64, rounds: u64, lie_about_syncs: bool, stats: &mut CrashStats) -> Result<(), String> {
    let disk = SimDisk::new(seed);
    disk.lie_about_syncs(lie_about_syncs);
    let mut random = SeededRng { seed: seed ^ 0xd15c, draws: 0 };
    let mut model = ExpectedState::default();
    for round in 0..rounds {
        // The first open creates about 300 directory entries and a database, so it needs a wider range than later ones.
        disk.cut_power_after(1 + random.below(if round == 0 { 600 } else { 250 }));
        let outcome = match DiskStore::open_on(disk.clone()) {
            Ok(store) => run_workload(&store, &mut random, &mut model, stats),
            Err(error) => {
                stats.crashes_at_open += 1;
                Err(error)
            }
        };
        if !disk.is_off() {
            return Err(format!("round {round}: an error without power loss: {outcome:?}"));
        }
        disk.restart();
        stats.crashes += 1;
        let store = DiskStore::open_on(disk.clone()).map_err(|error| format!("round {round}: {error}"))?;
        check(&store, &mut model).map_err(|error| format!("round {round}: {error}"))?;
    }
    Ok(())
}

#[test]
fn acknowledged_writes_survive_power_loss() {
    let replay_seed: Option<u64> = std::env::var("DML_STORE_SEED").ok().and_then(|seed| seed.parse().ok());
    let seeds = replay_seed.map_or(0..SEEDS, |seed| seed..seed + 1);
    let mut stats = CrashStats::default();
    for seed in seeds {
        if let Err(error) = run(seed, 10, false, &mut stats) {
            panic!("{error}; replay: DML_STORE_SEED={seed} cargo test -p dml-store --test it power_loss::");
        }
    }
    println!(
        "{} crashes ({} at open), {} acknowledged",
        stats.crashes, stats.crashes_at_open, stats.acknowledged
    );
    assert!(replay_seed.is_some() || (stats.crashes == 10 * SEEDS && stats.crashes_at_open > SEEDS / 4));
    assert!(replay_seed.is_some() || stats.acknowledged > stats.crashes);
}

const SEEDS: u64 = 200;

/// Checks that the test above can fail, by injecting syncs that do nothing.
#[test]
fn a_disk_that_lies_about_syncs_is_caught() {
    let caught = (0..10).filter(|seed| run(*seed, 10, true, &mut CrashStats::default()).is_err()).count();
    assert!(caught >= 9, "only {caught} of 10 lying disks were caught");
}

/// A killed process leaves directory entries and data that are visible but not durable. A retry of the same write must
/// make them durable before it is acknowledged.
#[test]
fn a_write_retried_after_a_kill_is_durable() {
    let blob = b"blob";
    let digest = Digest::of(blob);
    let batch = [(digest, Some(blob.to_vec()))];
    let put = |store: &DiskStore| store.put_blob(digest, blob);
    let commit = |store: &DiskStore| store.commit(&batch);
    let mut kill_points = 0;
    for write in [&put as &dyn Fn(&DiskStore) -> Result<(), StoreError>, &commit] {
        for seed in 0..8 {
            for kill_point in 1.. {
                let disk = SimDisk::new(seed * 1000 + kill_point);
                let store = DiskStore::open_on(disk.clone()).unwrap();
                disk.cut_power_after(kill_point);
                let done = write(&store).is_ok();
                drop(store);
                disk.kill();
                write(&DiskStore::open_on(disk.clone()).unwrap()).unwrap();
                disk.restart();
                let store = DiskStore::open_on(disk).unwrap();
                let durable =
                    [store.blob(digest).unwrap(), store.records().unwrap().pop().map(|(_, value)| value)];
                assert!(
                    durable.contains(&Some(blob.to_vec())),
                    "seed {seed}, killed at mutation {kill_point}: {durable:?}"
                );
                kill_points += 1;
                if done {
                    break;
                }
            }
        }
    }
    assert!(kill_points > 50, "{kill_points}");
}

#[test]
fn acknowledged_group_commits_survive_power_loss() {
    for seed in 0..40 {
        let disk = SimDisk::new(seed);
        let store = DiskStore::open_on(disk.clone()).unwrap();
        disk.cut_power_after(20 + rng::below(seed, 0, 200));
        let durable: Vec<(Digest, Vec<u8>)> = thread::scope(|scope| {
            let writer = |writer: u64| {
                let store = &store;
                move || {
                    let mut durable = Vec::new();
                    for n in 0.. {
                        let row = (key(writer * 1000 + n), vec![writer as u8; 100]);
                        if store.commit(&[(row.0, Some(row.1.clone()))]).is_err() {
                            break;
                        }
                        durable.push(row);
                    }
                    durable
                }
            };
            let writers: Vec<_> = (0..4).map(|n| scope.spawn(writer(n))).collect();
            writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect()
        });
        drop(store);
        disk.restart();
        let records: Records = DiskStore::open_on(disk).unwrap().records().unwrap().into_iter().collect();
        for (key, value) in &durable {
            assert_eq!(records.get(key), Some(value), "seed {seed}: an acknowledged record is lost");
        }
        assert!(
            records.len() <= durable.len() + 4,
            "seed {seed}: more than one unacknowledged write per writer survived"
        );
    }
}

#[test]
fn a_group_of_blobs_is_durable_once_acknowledged_and_never_torn() {
    let blobs = [b"one", b"two", b"one", b"six"].map(|bytes| (Digest::of(bytes), bytes.as_slice()));
    let mut acknowledged = 0;
    for operations in 1..40 {
        let disk = SimDisk::new(operations);
        let store = DiskStore::open_on(disk.clone()).unwrap();
        disk.cut_power_after(operations);
        let is_acknowledged = store.put_blobs(&blobs).is_ok();
        acknowledged += u32::from(is_acknowledged);
        drop(store);
        disk.restart();
        let store = DiskStore::open_on(disk).unwrap();
        for (digest, _) in blobs {
            assert!(
                store.blob(digest).unwrap().is_some() || !is_acknowledged,
                "after {operations} operations"
            );
        }
    }
    assert!((1..30).contains(&acknowledged), "{acknowledged}");
}

/// Returns a directory of format 3 and its records, of which half are only in the log.
fn format_3_directory(seed: u64) -> Result<(SimDisk, Records), Box<dyn std::error::Error>> {
    let disk = SimDisk::new(seed);
    let mut records = Records::new();
    for n in [0, 2] {
        let named = format!(r#"{{"v":1,"life":1,"names":{{"":5,"table-{n}":5}},"body":null}}"#);
        let of_ledger = format!(r#"{{"v":255,"ledger_format":5,"value":{n}}}"#);
        let batch = [(key(n), Some(named.into_bytes())), (key(n + 1), Some(of_ledger.into_bytes()))];
        // Opening moves the earlier batch from the log to the table.
        DiskStore::open_on(disk.clone())?.commit(&batch)?;
        apply(&mut records, &batch);
    }
    let marker = disk.create("FORMAT")?;
    marker.write_at(0, b"dml-data 3\n")?;
    marker.sync()?;
    disk.sync_dir("")?;
    Ok((disk, records))
}

/// Interrupts the first open of a directory of format 3, and its first write, at every mutation.
#[test]
fn an_upgrade_survives_a_kill_or_power_loss_at_any_point() {
    for is_kill in [false, true] {
        for point in 1.. {
            let (disk, before) = format_3_directory(point).unwrap();
            let converted = Record::from_bytes(&before[&key(0)]).unwrap();
            let batch = [(key(0), Some(converted.to_bytes()))];
            let mut after = before.clone();
            apply(&mut after, &batch);
            let write = || DiskStore::open_on(disk.clone()).and_then(|store| store.commit(&batch)).is_ok();

            disk.cut_power_after(point);
            let mut is_acknowledged = write();
            let was_interrupted = disk.is_off();
            if is_kill {
                // The next process may find a marker that is not durable yet.
                disk.kill();
                is_acknowledged = write();
                assert!(is_acknowledged, "killed at mutation {point}");
            }
            disk.restart();

            let marker = disk.read("FORMAT").unwrap();
            let store = DiskStore::open_on(disk.clone()).unwrap();
            let records: Records = store.records().unwrap().into_iter().collect();
            assert!(records == after || records == before && !is_acknowledged, "mutation {point}");
            assert!(
                records == before || marker == b"dml-data 4\n",
                "mutation {point}: format 3 has version 2"
            );
            assert_eq!(Record::from_bytes(&records[&key(0)]), Ok(converted));
            assert_eq!(disk.read("FORMAT").unwrap(), b"dml-data 4\n");
            if !was_interrupted {
                assert!(point > 10, "{point}");
                break;
            }
        }
    }
}
