//! Tests of the limits of the history, and of merging it across db nodes.

use std::time::Duration;

use dml_core::{
    Digest,
    lease::{Lease, Slot, WorkUnit},
};
use dml_net_protocol::view::{NodeUsage, UnitOutcome, UsageSample};
use tokio::time::advance;

use super::{
    ActivityQuery, ActivityReport, ActivityResult, ActivityStore, SpanRecorder,
    job_history::{MAX_JOB_SPANS, MAX_JOBS, MAX_SPANS},
    recorder::MAX_UNREPORTED,
    store::{MAX_SAMPLES, USAGE_WINDOW},
};

const SECOND: Duration = Duration::from_secs(1);

fn job(number: usize) -> Digest {
    Digest::of(&number.to_le_bytes())
}

fn start(recorder: &SpanRecorder, root: Digest) -> u64 {
    let slot = Slot { job: root, round: 0, piece: WorkUnit::Fold };
    recorder.start(Lease { slot, root, epoch: 1 }, "predict".into())
}

fn report(recorder: &SpanRecorder, store: &ActivityStore) {
    let spans = recorder.unreported("w");
    recorder.acknowledge(&spans);
    store.record(ActivityReport { worker: "w".into(), usage: None, spans });
}

fn query(stores: &[&ActivityStore], query: &ActivityQuery) -> ActivityResult {
    ActivityResult::merge(query, stores.iter().map(|store| store.query(query)))
}

#[tokio::test(start_paused = true)]
async fn a_span_that_was_reported_to_two_nodes_appears_once() {
    let recorder = SpanRecorder::default();
    let first = ActivityStore::default();
    let second = ActivityStore::default();
    let finishing = start(&recorder, job(0));
    advance(SECOND).await;
    start(&recorder, job(0));
    report(&recorder, &first);
    advance(2 * SECOND).await;
    recorder.finish(finishing, UnitOutcome::Succeeded);
    report(&recorder, &second);
    advance(60 * SECOND).await;
    let result = query(&[&first, &second], &ActivityQuery::Timeline(job(0)));
    let spans = result.spans.iter().map(|span| (span.lane, span.age_ms, span.duration_ms, span.outcome));
    let expected = [(0, 63_000, 3_000, UnitOutcome::Succeeded), (1, 62_000, 2_000, UnitOutcome::Lost)];
    assert_eq!(spans.collect::<Vec<_>>(), expected);
    assert_eq!((result.timings[0].age_ms, result.timings[0].duration_ms), (63_000, 3_000));
}

#[tokio::test(start_paused = true)]
async fn totals_outlast_the_spans() {
    let recorder = SpanRecorder::default();
    let store = ActivityStore::default();
    let run = async |root, units| {
        for unit in 0..units {
            let span = start(&recorder, root);
            advance(Duration::from_millis(1)).await;
            recorder.finish(span, UnitOutcome::Succeeded);
            if unit % 500 == 0 {
                report(&recorder, &store);
            }
        }
        report(&recorder, &store);
    };
    let kept = |root| {
        let result = query(&[&store], &ActivityQuery::Timeline(root));
        (result.spans.len(), result.timings.first().map(|timing| (timing.units, timing.duration_ms)))
    };
    run(job(0), 3_000).await;
    assert_eq!(kept(job(0)), (MAX_JOB_SPANS, Some((3_000, 3_000))));
    for number in 1..=MAX_SPANS / MAX_JOB_SPANS {
        run(job(number), MAX_JOB_SPANS).await;
    }
    assert_eq!(kept(job(0)), (0, Some((3_000, 3_000))));
    for number in 0..MAX_JOBS {
        run(job(100 + number), 1).await;
    }
    assert_eq!(kept(job(0)), (0, None));
    assert_eq!(query(&[&store], &ActivityQuery::Timings(usize::MAX)).timings.len(), MAX_JOBS);
}

#[test]
fn a_worker_that_cannot_report_keeps_a_bounded_backlog() {
    let recorder = SpanRecorder::default();
    for _ in 0..2 * MAX_UNREPORTED {
        recorder.finish(start(&recorder, job(0)), UnitOutcome::Succeeded);
    }
    assert_eq!(recorder.unreported("w").len(), MAX_UNREPORTED);
}

#[tokio::test(start_paused = true)]
async fn samples_are_bounded_and_expire() {
    let store = ActivityStore::default();
    for memory in 0..1_000 {
        advance(SECOND).await;
        let samples = vec![UsageSample { age_ms: 0, cpu: 0.5, memory, disk: None, clock_skew_ms: 0 }];
        let node = "another".into();
        let usage = Some(NodeUsage { node, cpus: 2, memory_limit: None, certificate: None, samples });
        store.record(ActivityReport { worker: "w".into(), usage, spans: Vec::new() });
    }
    let history = ActivityQuery::UsageHistory(vec!["w".into()]);
    let samples = query(&[&store], &history).usage.remove(0).samples;
    assert_eq!(samples.len(), MAX_SAMPLES);
    assert_eq!(samples[MAX_SAMPLES - 2..].iter().map(|sample| sample.age_ms).collect::<Vec<_>>(), [1_000, 0]);
    assert_eq!(
        query(&[&store, &store], &ActivityQuery::LatestUsage).usage[0].samples,
        samples[MAX_SAMPLES - 1..]
    );
    advance(USAGE_WINDOW + SECOND).await;
    assert_eq!(query(&[&store], &history).usage, []);
}
