//! The db node side of the all-gather (MPI Forum 2021, "MPI: A Message-Passing Interface Standard", 6.7). The
//! workers of a fit exchange each round's partial results through this node's memory, so that each can reduce
//! locally.
//!
//! Only performance depends on it. A partial result is a function of the job, the round and the unit, so a
//! worker can compute any that is missing. If this node fails, workers resume from the last durable state.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use axum::{
    body::{Body, Bytes},
    extract::{Path, State},
    http::header::CONTENT_LENGTH,
    response::IntoResponse,
};
use dml_core::{Digest, ErrorCode};
use dml_net_protocol::{
    allgather::{GatherFrame, GatherRequest, GatherResponse, MAX_BYTES, MAX_WAIT},
    problem::Problem,
    routes::parse_digest,
};
use futures_util::stream;
use tokio::{sync::Notify, time::Instant};

use crate::Db;

/// Memory charged per round in addition to its partial results, which limits the number of rounds to a few
/// thousand.
const ROUND_OVERHEAD_BYTES: usize = 16 << 10;

/// Maximum number of units per round. Larger jobs are distributed by leases only.
const MAX_UNITS: u32 = 4096;

const MAX_MEMBER_NAME_LEN: usize = 300;

/// Time after which an inactive session is dropped.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

/// A unit is reassigned once it has taken this multiple of the usual time, plus [`STRAGGLER_SLACK`]. The
/// timeout doubles with each reassignment.
const STRAGGLER_FACTOR: u32 = 4;
const STRAGGLER_SLACK: Duration = Duration::from_millis(50);

/// Upper bound on the estimated time per unit.
const MAX_UNIT_TIME: Duration = Duration::from_secs(60);

/// The all-gather sessions on this node, by job ID.
#[derive(Default)]
pub(super) struct GatherSessions(Arc<Mutex<BTreeMap<Digest, GatherSession>>>);

/// The all-gather state of one fit.
#[derive(Default)]
struct GatherSession {
    rounds: BTreeMap<u32, GatherRound>,
    /// Memory charged for all rounds, in bytes.
    bytes: usize,
    /// The worker assigned to each unit. Assignments persist across rounds, because a worker caches the data
    /// that it derives from its rows.
    assignments: BTreeMap<u32, String>,
    /// Estimated compute time per unit.
    unit_time: Duration,
    /// Time of the last request.
    last_request: Option<Instant>,
    updated: Arc<Notify>,
}

struct GatherRound {
    started_at: Instant,
    from: Digest,
    units: u32,
    partials: BTreeMap<u32, Bytes>,
    /// Time of each unit's last reassignment, and the number of reassignments.
    reassigned: BTreeMap<u32, (Instant, u32)>,
    /// The units that were started by a worker that has no other.
    dedicated: BTreeSet<u32>,
    ends: bool,
    apart: bool,
}

/// The action to take for a worker's request.
#[derive(Debug, PartialEq)]
enum GatherAction {
    Respond(GatherFrame<GatherResponse>),
    /// Wait for another request, or until the given time.
    Wait(Option<Instant>),
}

pub(super) async fn gather(
    State(db): State<Db>,
    Path(job): Path<String>,
    body: Bytes,
) -> Result<impl IntoResponse, Problem> {
    let job = parse_digest(&job)?;
    let invalid = || Problem::of(ErrorCode::BadPartials, "the body is not a valid all-gather frame");
    let GatherFrame { about: request, partials } =
        GatherFrame::<GatherRequest>::decode(body).ok_or_else(invalid)?;
    let exceeds_limits = request.units > MAX_UNITS || request.member.len() > MAX_MEMBER_NAME_LEN;
    if exceeds_limits || partials.iter().any(|(unit, _)| *unit >= request.units) {
        return Err(invalid());
    }
    let mut left = db.state.leaving.subscribe();
    tokio::select! {
        response = db.state.gather_sessions.gather(job, &request, partials) => {
            let chunks = response?.encode();
            // Without a content length, the end of the body would need a separate write, which every worker
            // would wait for.
            let length = [(CONTENT_LENGTH, chunks.iter().map(Bytes::len).sum::<usize>())];
            Ok((length, Body::from_stream(stream::iter(chunks.into_iter().map(Ok::<_, Infallible>)))))
        }
        _ = left.wait_for(|left| *left) => Err(Problem::unavailable("this db node is shutting down")),
    }
}

impl GatherSessions {
    async fn gather(
        &self,
        job: Digest,
        request: &GatherRequest,
        partials: Vec<(u32, Bytes)>,
    ) -> Result<GatherFrame<GatherResponse>, Problem> {
        let end = Instant::now() + MAX_WAIT;
        let updated = self.record(job, request, partials);
        loop {
            let mut notified = pin!(updated.notified());
            // Register for notification before checking the state, so that no update is missed.
            notified.as_mut().enable();
            let now = Instant::now();
            let next = self.lock().get_mut(&job).and_then(|session| session.next(request, now));
            let until = match next {
                None => {
                    return Err(Problem::not_found("the partial results of this round are not available"));
                }
                Some(GatherAction::Respond(frame)) => return Ok(frame),
                Some(GatherAction::Wait(_)) if now >= end => {
                    return Ok(GatherFrame { about: GatherResponse::default(), partials: Vec::new() });
                }
                Some(GatherAction::Wait(until)) => until.map_or(end, |until| until.min(end)),
            };
            let _ = tokio::time::timeout_at(until, notified).await;
        }
    }

    /// Stores partial results, and evicts the oldest rounds if memory is over the limit. Returns the
    /// session's update notifier.
    fn record(&self, job: Digest, request: &GatherRequest, partials: Vec<(u32, Bytes)>) -> Arc<Notify> {
        let mut sessions = self.lock();
        if sessions.is_empty() {
            tokio::spawn(expire_sessions(Arc::downgrade(&self.0)));
        }
        let session = sessions.entry(job).or_default();
        session.record(request, partials, Instant::now());
        let updated = session.updated.clone();
        while sessions.values().map(|session| session.bytes).sum::<usize>() > MAX_BYTES {
            let first =
                |session: &&mut GatherSession| session.rounds.values().next().map(|round| round.started_at);
            let non_empty = sessions.values_mut().filter(|session| !session.rounds.is_empty());
            let Some(oldest) = non_empty.min_by_key(first) else { break };
            oldest.bytes -= oldest.rounds.pop_first().map_or(0, |(_, round)| round.bytes());
        }
        updated.notify_waiters();
        updated
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Digest, GatherSession>> {
        self.0.lock().expect("lock poisoned")
    }
}

/// Periodically drops inactive sessions, until none is left.
async fn expire_sessions(sessions: std::sync::Weak<Mutex<BTreeMap<Digest, GatherSession>>>) {
    loop {
        tokio::time::sleep(SESSION_TIMEOUT).await;
        let Some(sessions) = sessions.upgrade() else { return };
        let mut sessions = sessions.lock().expect("lock poisoned");
        sessions.retain(|_, session| session.last_request.is_some_and(|at| at.elapsed() < SESSION_TIMEOUT));
        if sessions.is_empty() {
            return;
        }
    }
}

impl GatherSession {
    fn record(&mut self, request: &GatherRequest, partials: Vec<(u32, Bytes)>, now: Instant) {
        if self.rounds.first_key_value().is_some_and(|(first, _)| request.round < *first) {
            return;
        }
        let round = self.rounds.entry(request.round).or_insert_with(|| {
            self.bytes += ROUND_OVERHEAD_BYTES;
            GatherRound::new(request, now)
        });
        if !round.matches(request) {
            return;
        }
        self.last_request = Some(now);
        round.ends |= request.ends;
        // A slow round is abandoned so that no worker computes several long units without a break. If all of its units
        // already run side by side, that would only add durable writes.
        let can_complete = !partials.is_empty() && round.dedicated.len() == round.units as usize;
        round.apart |= request.apart && !round.is_complete() && !can_complete;
        if !partials.is_empty() {
            // Decay the estimate gradually, so that one slow round is not forgotten immediately.
            self.unit_time =
                Duration::from_micros(request.took_us).max(self.unit_time * 3 / 4).min(MAX_UNIT_TIME);
        }
        // The partial results are slices of one request body, which stays allocated while any of them does.
        // If some are duplicates, copy the new ones so that they do not keep the whole body alive.
        let are_new = partials.iter().all(|(unit, _)| !round.partials.contains_key(unit));
        for (unit, partial) in partials {
            round.partials.entry(unit).or_insert_with(|| {
                self.bytes += partial.len();
                if are_new { partial } else { Bytes::copy_from_slice(&partial) }
            });
            self.assignments.entry(unit).or_insert_with(|| request.member.clone());
        }
    }

    /// Returns the action for a request, or `None` if its round was evicted, does not match or was abandoned.
    fn next(&mut self, request: &GatherRequest, now: Instant) -> Option<GatherAction> {
        let round = self.rounds.get(&request.round).filter(|round| round.matches(request) && !round.apart)?;
        let mut about = GatherResponse { ends: round.ends, ..GatherResponse::default() };
        let mut partials = Vec::new();
        if round.is_complete() {
            about.complete = true;
            let others = round.partials.iter().filter(|(unit, _)| !request.has.contains(unit));
            partials.extend(others.map(|(unit, partial)| (*unit, partial.clone())));
            // A worker that is behind fetches the next round before it computes anything.
            let next = request.round.checked_add(1).and_then(|next| self.rounds.get(&next));
            if next.is_none_or(|next| !next.is_complete()) {
                about.todo = self.units_of(&request.member).collect();
            }
            return Some(GatherAction::Respond(GatherFrame { about, partials }));
        }
        match self.choose(request, now) {
            Ok(todo) => {
                if self.units_of(&request.member).count() == 1 {
                    self.rounds.get_mut(&request.round)?.dedicated.extend(&todo);
                }
                about.todo = todo;
                Some(GatherAction::Respond(GatherFrame { about, partials }))
            }
            Err(until) => Some(GatherAction::Wait(until)),
        }
    }

    /// Returns the units assigned to `member`.
    fn units_of(&self, member: &str) -> impl Iterator<Item = u32> {
        self.assignments.iter().filter(move |(_, worker)| *worker == member).map(|(unit, _)| *unit)
    }

    /// Returns the units of an incomplete round that a worker should compute, or else the time at which to
    /// check again.
    fn choose(&mut self, request: &GatherRequest, now: Instant) -> Result<Vec<u32>, Option<Instant>> {
        let Some(round) = self.rounds.get_mut(&request.round) else { return Err(None) };
        let missing: Vec<u32> =
            (0..request.units).filter(|unit| !round.partials.contains_key(unit)).collect();
        let assignee = |unit: &u32| self.assignments.get(unit).map(String::as_str);
        let own: Vec<u32> =
            missing.iter().copied().filter(|unit| assignee(unit) == Some(&request.member)).collect();
        if !own.is_empty() {
            return Ok(own);
        }
        let mut loads = BTreeMap::<&str, usize>::new();
        self.assignments.values().for_each(|worker| *loads.entry(worker).or_default() += 1);
        let load = loads.get(&*request.member).copied().unwrap_or(0);
        // The time from which a unit may be assigned to this worker.
        let free_at = |unit: &u32| match assignee(unit) {
            None if *unit == request.first => round.started_at,
            // Another worker may be about to start it.
            None => round.started_at + self.unit_time,
            Some(worker) if loads[worker] > load + 1 => round.started_at,
            Some(_) => {
                let (at, times) = *round.reassigned.get(unit).unwrap_or(&(round.started_at, 0));
                at + (self.unit_time * STRAGGLER_FACTOR + STRAGGLER_SLACK) * 2u32.pow(times.min(10))
            }
        };
        // Among equally available units, prefer the worker's leased unit, since the other workers have their
        // own.
        let next = missing.iter().map(|unit| (free_at(unit), *unit != request.first, *unit)).min();
        match next {
            Some((at, _, unit)) if at <= now => {
                self.assignments.insert(unit, request.member.clone());
                let (at, times) = round.reassigned.entry(unit).or_insert((now, 0));
                *at = now;
                *times += 1;
                Ok(vec![unit])
            }
            next => Err(next.map(|(at, ..)| at)),
        }
    }
}

impl GatherRound {
    fn new(request: &GatherRequest, started_at: Instant) -> Self {
        let GatherRequest { from, units, .. } = *request;
        let partials = BTreeMap::new();
        let reassigned = BTreeMap::new();
        Self {
            started_at,
            from,
            units,
            partials,
            reassigned,
            dedicated: BTreeSet::new(),
            ends: false,
            apart: false,
        }
    }

    fn bytes(&self) -> usize {
        ROUND_OVERHEAD_BYTES + self.partials.values().map(Bytes::len).sum::<usize>()
    }

    fn matches(&self, request: &GatherRequest) -> bool {
        (self.from, self.units) == (request.from, request.units)
    }

    fn is_complete(&self) -> bool {
        self.partials.len() == self.units as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOB: Digest = Digest::MIN;

    fn request(member: &str, round: u32, units: u32, has: &[u32]) -> GatherRequest {
        GatherRequest {
            member: member.into(),
            round,
            from: JOB,
            units,
            first: u32::from(member != "a"),
            has: has.to_vec(),
            took_us: 1000,
            ends: false,
            apart: false,
        }
    }

    fn partial(round: u32, unit: u32) -> (u32, Bytes) {
        (unit, format!("{round}/{unit}").into())
    }

    /// Submits the partial results of these units, and returns the response.
    async fn submit(
        sessions: &GatherSessions,
        member: &str,
        round: u32,
        units: &[u32],
    ) -> GatherFrame<GatherResponse> {
        let partials = units.iter().map(|unit| partial(round, *unit)).collect();
        sessions.gather(JOB, &request(member, round, 2, units), partials).await.unwrap()
    }

    fn complete(todo: &[u32], partials: Vec<(u32, Bytes)>) -> GatherFrame<GatherResponse> {
        GatherFrame { about: GatherResponse { complete: true, todo: todo.to_vec(), ends: false }, partials }
    }

    fn todo(units: &[u32]) -> GatherFrame<GatherResponse> {
        GatherFrame {
            about: GatherResponse { todo: units.to_vec(), ..GatherResponse::default() },
            partials: Vec::new(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn workers_get_each_others_partials_and_keep_their_units() {
        let sessions = GatherSessions::default();
        assert_eq!(submit(&sessions, "a", 0, &[]).await, todo(&[0]));
        assert_eq!(submit(&sessions, "b", 0, &[]).await, todo(&[1]));
        for round in 0..5 {
            let both = tokio::join!(submit(&sessions, "a", round, &[0]), submit(&sessions, "b", round, &[1]));
            assert_eq!(both.0, complete(&[0], vec![partial(round, 1)]));
            assert_eq!(both.1, complete(&[1], vec![partial(round, 0)]));
        }
        let ending = GatherRequest { ends: true, ..request("a", 5, 2, &[0]) };
        let (a, b) =
            tokio::join!(sessions.gather(JOB, &ending, vec![partial(5, 0)]), submit(&sessions, "b", 5, &[1]));
        assert!(a.unwrap().about.ends && b.about.ends, "one worker's checkpoint request applies to all");
    }

    #[tokio::test(start_paused = true)]
    async fn each_worker_gets_its_leased_unit_in_any_order() {
        let sessions = GatherSessions::default();
        assert_eq!(submit(&sessions, "b", 0, &[]).await, todo(&[1]));
        assert_eq!(submit(&sessions, "a", 0, &[]).await, todo(&[0]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_single_worker_computes_all_units_and_shares_with_a_late_one() {
        let sessions = GatherSessions::default();
        assert_eq!(submit(&sessions, "a", 0, &[0]).await, todo(&[1]));
        for round in 0..9 {
            assert_eq!(submit(&sessions, "a", round, &[0, 1]).await, complete(&[0, 1], Vec::new()));
        }
        // The late worker computes nothing until it has caught up.
        for round in 0..8 {
            let all = vec![partial(round, 0), partial(round, 1)];
            assert_eq!(submit(&sessions, "b", round, &[]).await, complete(&[], all));
        }
        assert!(submit(&sessions, "b", 8, &[]).await.about.complete);
        assert_eq!(
            submit(&sessions, "b", 9, &[]).await,
            todo(&[1]),
            "it takes its leased unit from the worker that has more"
        );
        let (a, b) = tokio::join!(submit(&sessions, "a", 9, &[0]), submit(&sessions, "b", 9, &[1]));
        assert_eq!((a.about.todo, b.about.todo), (vec![0], vec![1]));
    }

    #[tokio::test(start_paused = true)]
    async fn the_unit_of_a_dead_worker_is_reassigned_quickly() {
        let sessions = GatherSessions::default();
        tokio::join!(submit(&sessions, "a", 0, &[0]), submit(&sessions, "b", 0, &[1]));
        let start = Instant::now();
        assert_eq!(submit(&sessions, "a", 1, &[0]).await, todo(&[1]));
        assert!(start.elapsed() < Duration::from_millis(60), "{:?}", start.elapsed());
        assert_eq!(submit(&sessions, "a", 1, &[0, 1]).await, complete(&[0, 1], Vec::new()));
    }

    #[tokio::test(start_paused = true)]
    async fn partials_of_other_states_do_not_mix_and_slow_rounds_are_abandoned() {
        let sessions = GatherSessions::default();
        submit(&sessions, "a", 0, &[0]).await;
        for other in [
            GatherRequest { from: Digest::of(b"other"), ..request("b", 0, 2, &[]) },
            request("b", 0, 3, &[]),
            GatherRequest { apart: true, ..request("b", 0, 2, &[]) },
        ] {
            let refused = sessions.gather(JOB, &other, vec![partial(0, 1)]).await;
            assert_eq!(refused.map_err(|problem| problem.status), Err(404), "{other:?}");
        }
        let a = sessions.gather(JOB, &request("a", 0, 2, &[0]), Vec::new()).await;
        assert_eq!(a.map_err(|problem| problem.status), Err(404), "b has abandoned the round");
        let next = submit(&sessions, "a", 1, &[0, 1]).await;
        assert!(next.about.complete, "the next round is unaffected");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_round_takes_two_requests_if_every_unit_has_a_worker() {
        let sessions = GatherSessions::default();
        let finish_slowly = async |member: &str, round: u32, unit: u32| {
            let slow = GatherRequest { apart: true, took_us: 900_000, ..request(member, round, 2, &[unit]) };
            sessions.gather(JOB, &slow, vec![partial(round, unit)]).await.map_err(|problem| problem.status)
        };
        assert_eq!(submit(&sessions, "a", 0, &[]).await, todo(&[0]));
        assert_eq!(submit(&sessions, "b", 0, &[]).await, todo(&[1]));
        let (a, b) = tokio::join!(finish_slowly("a", 0, 0), finish_slowly("b", 0, 1));
        assert_eq!(a, Ok(complete(&[0], vec![partial(0, 1)])));
        assert_eq!(b, Ok(complete(&[1], vec![partial(0, 0)])));

        assert_eq!(submit(&sessions, "a", 1, &[]).await, todo(&[0]));
        assert_eq!(finish_slowly("a", 1, 0).await, Err(404), "b has not started this round");
    }

    #[tokio::test(start_paused = true)]
    async fn memory_is_bounded_and_released() {
        let sessions = GatherSessions::default();
        let large = Bytes::from(vec![7; MAX_BYTES / 5]);
        for round in 0..9 {
            let all = vec![(0, large.clone()), (1, large.clone())];
            assert!(
                sessions.gather(JOB, &request("a", round, 2, &[0, 1]), all).await.unwrap().about.complete
            );
            let session = &sessions.lock()[&JOB];
            assert_eq!(session.bytes, session.rounds.values().map(GatherRound::bytes).sum::<usize>());
            assert!(session.bytes <= MAX_BYTES);
        }
        let late = sessions.gather(JOB, &request("b", 0, 2, &[]), Vec::new()).await;
        assert_eq!(late.map_err(|problem| problem.status), Err(404));
        tokio::time::sleep(SESSION_TIMEOUT * 3).await;
        assert!(sessions.lock().is_empty());
    }

    /// A change of this encoding needs a new version of the protocol.
    #[test]
    fn the_frame_format_is_golden() {
        let head = format!(
            "[{{\"member\":\"a\",\"round\":3,\"from\":\"{JOB}\",\"units\":2,\"first\":0,\"has\":[1],\
             \"took_us\":1000,\"ends\":false,\"apart\":false}},[[1,3]]]"
        );
        let encoded = [&(head.len() as u32).to_le_bytes(), head.as_bytes(), b"3/1"].concat();
        let frame = GatherFrame { about: request("a", 3, 2, &[1]), partials: vec![partial(3, 1)] };
        assert_eq!(frame.encode().concat(), encoded);
        let response = GatherFrame {
            about: GatherResponse { complete: true, todo: vec![0], ends: false },
            partials: Vec::new(),
        };
        let head = br#"[{"complete":true,"todo":[0],"ends":false},[]]"#;
        assert_eq!(response.encode().concat(), [&(head.len() as u32).to_le_bytes(), &head[..]].concat());
    }

    #[test]
    fn truncated_or_padded_frames_are_rejected() {
        let frame =
            GatherFrame { about: request("a", 3, 2, &[1]), partials: vec![partial(3, 1), (0, Bytes::new())] };
        let encoded = Bytes::from(frame.encode().concat());
        assert_eq!(GatherFrame::decode(encoded.clone()), Some(frame));
        for length in 0..encoded.len() {
            assert_eq!(GatherFrame::<GatherRequest>::decode(encoded.slice(..length)), None, "{length}");
        }
        assert_eq!(GatherFrame::<GatherRequest>::decode([&encoded[..], b"x"].concat().into()), None);
        assert_eq!(GatherFrame::<GatherRequest>::decode(vec![255; 99].into()), None);
    }
}
