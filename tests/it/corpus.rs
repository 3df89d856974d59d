//! Runs the fuzz targets on their corpus and on deterministic mutations of it. With `DML_FUZZ_SECONDS`, each
//! target keeps mutating for that long. A failing input is saved and its path is printed.
#![allow(clippy::print_stderr, reason = "prints the path of a failing input")]

#[path = "../../fuzz/entries.rs"]
mod entries;

use std::{
    env, fs,
    io::Write,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    path::Path,
    time::{Duration, Instant},
};

use dml::{
    compute::{
        Engine, Registry,
        search::{History, Trial},
        table::{Limits, ParquetWriter, read_rows},
    },
    core::node::{Authority, Envelope, Event, Request},
    core::swim::{self, Swim},
    core::{Digest, Params, Task, Value},
    net::transport::{
        handshake::ClusterId,
        identity::{ClusterKey, JoinToken, Principal},
    },
    view::{NewModel, Role, TrainingRequest},
};
use entries::{drive, member, node_with_peer};
use flate2::write::GzEncoder;
use ruzstd::encoding::{CompressionLevel, compress_to_vec};

use crate::common::{cluster, penguins, upload};

/// Number of mutations per seed input. `DML_MUTATIONS` overrides it.
const MUTATIONS: u64 = 200;

fn fuzz_corpus(target: &str, read: impl Fn(&[u8])) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus").join(target);
    let mut files: Vec<_> = fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()).collect();
    files.sort();
    assert!(files.len() >= 2, "{target} has a corpus");
    fuzz_seeds(target, files.into_iter().map(|file| fs::read(file).unwrap()).collect(), read);
}

/// Runs a target on each seed input and on mutations of it.
fn fuzz_seeds(target: &str, mut seeds: Vec<Vec<u8>>, read: impl Fn(&[u8])) {
    let mutations = env::var("DML_MUTATIONS").map_or(MUTATIONS, |text| text.parse().unwrap());
    let read = |bytes: &[u8]| {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| read(bytes))) {
            let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("failing-{target}"));
            fs::write(&file, bytes).unwrap();
            eprintln!("{target} fails on {}", file.display());
            resume_unwind(panic);
        }
    };
    for bytes in &seeds {
        read(bytes);
        (0..mutations).for_each(|seed| read(&mutated(bytes, seed)));
    }
    let Ok(seconds) = env::var("DML_FUZZ_SECONDS") else { return };
    let start = Instant::now();
    let time = Duration::from_secs(seconds.parse().unwrap());
    let kept = seeds.len();
    let mut seed = mutations;
    while start.elapsed() < time {
        seed += 1;
        let bytes = mutated(&seeds[seed as usize % seeds.len()], seed);
        read(&bytes);
        // Keep up to 256 mutated inputs as seeds for further mutation.
        if seed.is_multiple_of(16) && !bytes.is_empty() {
            if seeds.len() < kept + 256 {
                seeds.push(bytes)
            } else {
                seeds[kept + seed as usize / 16 % 256] = bytes
            }
        }
    }
    eprintln!("{target}: {seed} mutations");
}

/// Changes a few bytes and sometimes truncates the input.
fn mutated(bytes: &[u8], seed: u64) -> Vec<u8> {
    // Steele, Lea, Flood, "Fast splittable pseudorandom number generators" (2014).
    let mut state = seed;
    let mut below = |limit: usize| {
        state = state.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (state ^ (state >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        ((mixed ^ (mixed >> 31)) % limit.max(1) as u64) as usize
    };
    let mut bytes = bytes.to_vec();
    for _ in 0..=below(4) {
        let at = below(bytes.len());
        let value = below(256) as u8;
        if let Some(byte) = bytes.get_mut(at) {
            *byte = value;
        }
    }
    if below(4) == 0 {
        bytes.truncate(below(bytes.len()));
    }
    bytes
}

#[test]
fn csv_files() {
    fuzz_corpus("csv", entries::csv);
}

#[test]
fn arrow_files() {
    fuzz_corpus("arrow", entries::arrow);
}

#[test]
fn tables() {
    fuzz_corpus("table", entries::table);
}

#[test]
fn ods_workbooks() {
    fuzz_corpus("ods", entries::ods);
}

#[test]
fn chunks() {
    fuzz_corpus("chunk", entries::chunk);
}

#[test]
fn models() {
    fuzz_corpus("model", entries::model);
}

#[test]
fn model_packages() {
    fuzz_corpus("model_package", entries::model_package);
}

#[test]
fn tree_models() {
    fuzz_corpus("tree_model", entries::tree_model);
}

#[test]
fn profiles() {
    let (inputs, prepare) = entries::training_fixture(Task::Regression);
    let seed = Engine::new(Registry::default()).unit(&prepare, 0, 0, None, &inputs).unwrap();
    fuzz_seeds("profile", vec![seed], entries::profile);
}

/// Uses the partial results and one state of each algorithm as seeds.
#[test]
fn learned() {
    let mut seeds = Vec::new();
    for (class, fixture) in (0..).zip(&*entries::TASK_FIXTURES) {
        for (nth, (_, (partials, first), second)) in (0..).zip(&fixture.fits) {
            let later = second.iter().flat_map(|(partials, _)| partials);
            let all = partials.iter().chain(later).chain([&first.state]);
            seeds.extend(all.map(|bytes| [&[class, nth], bytes.as_slice()].concat()));
        }
    }
    fuzz_seeds("learned", seeds, entries::learned);
}

#[test]
fn trials() {
    let trial = |number: u32, score| Trial {
        number,
        space: 0,
        kind: "ridge".into(),
        params: Params([("alpha".into(), Value::Float(0.5))].into()),
        score,
        metrics: score.map(|score| ("r2".into(), score)).into_iter().collect(),
        rounds: 1,
        of_rounds: 2,
        error: score.is_none().then(|| "no".into()),
    };
    let trials = vec![trial(0, Some(0.5)), trial(3, None), trial(4, Some(0.75))];
    let history = History { trials, states: [(0, vec![vec![1, 2, 3]])].into() };
    fuzz_seeds("trials", vec![history.to_bytes()], entries::trials);
}

#[test]
fn records() {
    fuzz_corpus("record", entries::record);
}

/// Returns the messages that one node receives while another handles the requests in `fuzz/corpus/ask`.
fn message_batches() -> Vec<Vec<u8>> {
    let mut one = node_with_peer(1, 2);
    let mut two = node_with_peer(2, 1);
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus/ask");
    let mut files: Vec<_> = fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()).collect();
    files.sort();
    let mut sent = Vec::new();
    for (ticket, file) in (1..).zip(files) {
        let request: Request = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
        let mut envelopes =
            drive(&mut two, Event::Request { ticket, request, authority: Authority::Cluster, time_ms: 7 });
        for _ in 0..8 {
            let (to_one, to_two): (Vec<Envelope>, Vec<Envelope>) =
                envelopes.into_iter().partition(|envelope| envelope.to == member(1).id);
            sent.extend((!to_one.is_empty()).then(|| rmp_serde::to_vec_named(&to_one).unwrap()));
            envelopes =
                to_one.into_iter().flat_map(|envelope| drive(&mut one, Event::Letter(envelope))).collect();
            envelopes
                .extend(to_two.into_iter().flat_map(|envelope| drive(&mut two, Event::Letter(envelope))));
        }
    }
    assert!(sent.len() >= 8, "too few message batches: {}", sent.len());
    sent
}

#[test]
fn messages() {
    fuzz_seeds("letters", message_batches(), entries::letters);
}

/// Uses the same messages in their wire framing.
#[test]
fn frames() {
    let packed = |list: Vec<u8>| -> Vec<u8> {
        let envelopes: Vec<Envelope> = rmp_serde::from_slice(&list).unwrap();
        let envelopes = envelopes.iter().map(|envelope| rmp_serde::to_vec_named(envelope).unwrap());
        envelopes
            .flat_map(|envelope| [&(envelope.len() as u32).to_le_bytes(), envelope.as_slice()].concat())
            .collect()
    };
    fuzz_seeds("frames", message_batches().into_iter().map(packed).collect(), entries::frames);
}

#[test]
fn partials() {
    let of_round = |round: u32| {
        let header = serde_json::json!({ "member": "w/0", "round": round, "from": Digest::MIN, "units": 1, "first": 0,
            "has": [0], "took_us": 9, "ends": false, "apart": false });
        let head = serde_json::to_vec(&(header, [(0, 3)])).unwrap();
        [&(head.len() as u32).to_le_bytes(), head.as_slice(), b"abc"].concat()
    };
    fuzz_seeds("partials", vec![of_round(0), of_round(7)], entries::partials);
}

#[test]
fn addresses() {
    let saved = [r#"{"v":1,"addresses":["10.0.0.1:7301","[fd00::1]:7301"]}"#, r#"{"v":2,"addresses":[]}"#];
    fuzz_seeds("addresses", saved.map(Into::into).to_vec(), entries::addresses);
}

#[test]
fn uploads() {
    let csv = b"n,word,day\n1,a,2026-01-31\n2,b,\n3,a,2026-02-01\n";
    let rows = read_rows(csv, &Limits::default()).unwrap();
    let mut parquet = ParquetWriter::new(rows.schema()).unwrap();
    let parquet = [parquet.write(&rows).unwrap(), parquet.finish().unwrap()].concat();
    let mut gzip = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(csv).unwrap();
    let form = concat!(
        "--x\r\ncontent-disposition: form-data; name=\"file\"; filename=\"t.csv\"\r\n\r\n",
        "n,word\n1,a\n2,b\n\r\n--x--\r\n"
    );
    let lines = "{\"n\":1,\"word\":\"a\"}\n{\"n\":2.5,\"word\":null}\n";
    let seeds = vec![
        parquet,
        gzip.finish().unwrap(),
        compress_to_vec(&csv[..], CompressionLevel::Fastest),
        form.into(),
        lines.into(),
    ];
    fuzz_seeds("upload", seeds, entries::upload);
}

#[test]
fn node_requests() {
    fuzz_corpus("ask", entries::ask);
}

#[test]
fn datagrams() {
    let mut swim = Swim::new(member(2), swim::Settings::default(), 1, [member(3)]);
    let greeted = swim.handle(Duration::ZERO, swim::Event::Greeted(member(1)));
    let later = swim.handle(Duration::from_secs(2), swim::Event::Tick);
    let left = swim.handle(Duration::from_secs(3), swim::Event::Leave);
    let sent = greeted.into_iter().chain(later).chain(left);
    let datagrams: Vec<_> = sent
        .filter_map(
            |effect| if let swim::Effect::Send { datagram, .. } = effect { Some(datagram) } else { None },
        )
        .collect();
    assert!(!datagrams.is_empty());
    fuzz_seeds("datagram", datagrams, entries::datagram);
}

#[test]
fn identities() {
    let key = ClusterKey::generate().unwrap();
    let mut seeds: Vec<Vec<u8>> = vec![key.to_pem().into(), key.certificate_pem().into()];
    for principal in [Principal::db(), Principal::worker(), Principal::admin()] {
        seeds.push(key.certify(principal, &[]).unwrap().to_pem().into());
        seeds.push(principal.to_string().into());
    }
    let secret = format!("dml_{}", "0a".repeat(32)).parse().unwrap();
    seeds.push(JoinToken { cluster: ClusterId::default(), role: Role::Worker, secret }.reveal().into());
    fuzz_seeds("identity", seeds, entries::identity);
}

#[tokio::test]
async fn snapshots() {
    let cluster = cluster(1, 1);
    let dataset = upload(&cluster.client, "t", penguins()).await;
    let models = vec![NewModel { kind: "gaussian_nb".into(), ..NewModel::default() }];
    let training = TrainingRequest::new("t", "species").models(models);
    let training = cluster.client.create_training(&training).await.unwrap();
    let training = cluster.client.watch_training(&training.id.to_string(), |_| ()).await.unwrap();
    let seeds = vec![serde_json::to_vec(&dataset).unwrap(), serde_json::to_vec(&training).unwrap()];
    fuzz_seeds("snapshot", seeds, entries::snapshot);
}

#[test]
fn requests() {
    fuzz_corpus("request", entries::request);
}
