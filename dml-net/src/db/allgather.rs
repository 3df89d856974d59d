//! Where the workers of a fit tell each other their partials, round after round, so that each can go on by itself: an
//! all-gather (MPI Forum 2021, "MPI: A Message-Passing Interface Standard", 6.7) in the memory of a db node.
//!
//! Nothing but speed depends on it. A partial is a function of the job, the round and the unit: who misses one computes it,
//! and workers go on from the last durable state when this node is gone.

use std::{
    collections::BTreeMap,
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
use dml_core::Digest;
use futures_util::stream;
use tokio::{sync::Notify, time::Instant};

use super::Db;
use crate::protocol::{
    allgather::{GatherFrame, GatherRequest, GatherResponse, MAX_BYTES, MAX_WAIT},
    problem::Problem,
    routes::parse_digest,
};

/// What a round counts for beside its partials, so that there are some thousand at most.
const ROUND_BYTES: usize = 16 << 10;

/// More units than this are shared out by leases alone.
const MOST_UNITS: u32 = 4096;

const LONGEST_NAME: usize = 300;

/// How long partials are kept of which nobody has heard since.
const IDLE: Duration = Duration::from_secs(10);

/// A unit goes to another worker when it takes so many times as long as others did, and a moment more; to the next one after
/// twice that time.
const PATIENCE: u32 = 4;
const MOMENT: Duration = Duration::from_millis(50);

/// No unit is taken to last longer.
const LONGEST: Duration = Duration::from_secs(60);

/// The fits whose workers meet here.
#[derive(Default)]
pub(super) struct GatherSessions(Arc<Mutex<BTreeMap<Digest, Meeting>>>);

/// The workers of one fit.
#[derive(Default)]
struct Meeting {
    rounds: BTreeMap<u32, Round>,
    /// What they count for together.
    bytes: usize,
    /// Who computes each unit, from round to round: it keeps what it made of the rows.
    hands: BTreeMap<u32, String>,
    /// How long a unit takes.
    took: Duration,
    /// When somebody said something last.
    heard: Option<Instant>,
    news: Arc<Notify>,
}

struct Round {
    since: Instant,
    from: Digest,
    units: u32,
    partials: BTreeMap<u32, Bytes>,
    /// When units went to other hands last, and how often.
    moved: BTreeMap<u32, (Instant, u32)>,
    ends: bool,
    apart: bool,
}

/// What follows from what a worker has said.
#[derive(Debug, PartialEq)]
enum Next {
    Tell(GatherFrame<GatherResponse>),
    /// Nothing yet; something at that time, if nobody says anything before.
    Wait(Option<Instant>),
}

pub(super) async fn gather(
    State(db): State<Db>,
    Path(job): Path<String>,
    body: Bytes,
) -> Result<impl IntoResponse, Problem> {
    let job = parse_digest(&job)?;
    let broken = || Problem::bad_request("bad-partials", "these are no partials of a round");
    let GatherFrame { about: said, partials } =
        GatherFrame::<GatherRequest>::decode(body).ok_or_else(broken)?;
    let is_odd = said.units > MOST_UNITS || said.member.len() > LONGEST_NAME;
    if is_odd || partials.iter().any(|(unit, _)| *unit >= said.units) {
        return Err(broken());
    }
    let mut left = db.state.leaving.subscribe();
    tokio::select! {
        told = db.state.gather_sessions.gather(job, &said, partials) => {
            let pieces = told?.encode();
            // Without it the end would be a write of its own, which all wait for.
            let length = [(CONTENT_LENGTH, pieces.iter().map(Bytes::len).sum::<usize>())];
            Ok((length, Body::from_stream(stream::iter(pieces.into_iter().map(Ok::<_, Infallible>)))))
        }
        _ = left.wait_for(|left| *left) => Err(Problem::unavailable("this db node is about to end")),
    }
}

impl GatherSessions {
    async fn gather(
        &self,
        job: Digest,
        said: &GatherRequest,
        partials: Vec<(u32, Bytes)>,
    ) -> Result<GatherFrame<GatherResponse>, Problem> {
        let end = Instant::now() + MAX_WAIT;
        let news = self.hear(job, said, partials);
        loop {
            let mut heard = pin!(news.notified());
            heard.as_mut().enable();
            let now = Instant::now();
            let next = self.lock().get_mut(&job).and_then(|meeting| meeting.next(said, now));
            let until = match next {
                None => return Err(Problem::not_found("no partials are kept of this round")),
                Some(Next::Tell(parcel)) => return Ok(parcel),
                Some(Next::Wait(_)) if now >= end => {
                    return Ok(GatherFrame { about: GatherResponse::default(), partials: Vec::new() });
                }
                Some(Next::Wait(until)) => until.map_or(end, |until| until.min(end)),
            };
            let _ = tokio::time::timeout_at(until, heard).await;
        }
    }

    /// Takes partials in. Gives what is notified of the next ones.
    fn hear(&self, job: Digest, said: &GatherRequest, partials: Vec<(u32, Bytes)>) -> Arc<Notify> {
        let mut all = self.lock();
        if all.is_empty() {
            tokio::spawn(forget(Arc::downgrade(&self.0)));
        }
        let meeting = all.entry(job).or_default();
        meeting.hear(said, partials, Instant::now());
        let news = meeting.news.clone();
        while all.values().map(|meeting| meeting.bytes).sum::<usize>() > MAX_BYTES {
            let first = |meeting: &&mut Meeting| meeting.rounds.values().next().map(|round| round.since);
            let some = all.values_mut().filter(|meeting| !meeting.rounds.is_empty());
            let Some(oldest) = some.min_by_key(first) else { break };
            oldest.bytes -= oldest.rounds.pop_first().map_or(0, |(_, round)| round.bytes());
        }
        news.notify_waiters();
        news
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Digest, Meeting>> {
        self.0.lock().expect("nobody panics while holding it")
    }
}

/// Forgets fits of which nobody says anything any more, until none is left.
async fn forget(gather_sessions: std::sync::Weak<Mutex<BTreeMap<Digest, Meeting>>>) {
    loop {
        tokio::time::sleep(IDLE).await;
        let Some(gather_sessions) = gather_sessions.upgrade() else { return };
        let mut gather_sessions = gather_sessions.lock().expect("nobody panics while holding it");
        gather_sessions.retain(|_, meeting| meeting.heard.is_some_and(|at| at.elapsed() < IDLE));
        if gather_sessions.is_empty() {
            return;
        }
    }
}

impl Meeting {
    fn hear(&mut self, said: &GatherRequest, partials: Vec<(u32, Bytes)>, now: Instant) {
        if self.rounds.first_key_value().is_some_and(|(first, _)| said.round < *first) {
            return;
        }
        let round = self.rounds.entry(said.round).or_insert_with(|| {
            self.bytes += ROUND_BYTES;
            Round::new(said, now)
        });
        if !round.is_of(said) {
            return;
        }
        self.heard = Some(now);
        round.ends |= said.ends;
        round.apart |= said.apart && !round.is_complete();
        if !partials.is_empty() {
            // One slow round is not forgotten at once.
            self.took = Duration::from_micros(said.took_us).max(self.took * 3 / 4).min(LONGEST);
        }
        // They are parts of one body, which is there as long as any of them: so none stays for the sake of another.
        let are_new = partials.iter().all(|(unit, _)| !round.partials.contains_key(unit));
        for (unit, partial) in partials {
            round.partials.entry(unit).or_insert_with(|| {
                self.bytes += partial.len();
                if are_new { partial } else { Bytes::copy_from_slice(&partial) }
            });
            self.hands.entry(unit).or_insert_with(|| said.member.clone());
        }
    }

    /// None if the round is forgotten.
    fn next(&mut self, said: &GatherRequest, now: Instant) -> Option<Next> {
        let round = self.rounds.get(&said.round).filter(|round| round.is_of(said) && !round.apart)?;
        let (mut about, mut partials) =
            (GatherResponse { ends: round.ends, ..GatherResponse::default() }, Vec::new());
        if round.is_complete() {
            about.complete = true;
            let others = round.partials.iter().filter(|(unit, _)| !said.has.contains(unit));
            partials.extend(others.map(|(unit, partial)| (*unit, partial.clone())));
            // Who is behind asks for the next round before it computes anything.
            let next = said.round.checked_add(1).and_then(|next| self.rounds.get(&next));
            if next.is_none_or(|next| !next.is_complete()) {
                about.todo = self.of(&said.member).collect();
            }
            return Some(Next::Tell(GatherFrame { about, partials }));
        }
        match self.choose(said, now) {
            Ok(todo) => {
                about.todo = todo;
                Some(Next::Tell(GatherFrame { about, partials }))
            }
            Err(until) => Some(Next::Wait(until)),
        }
    }

    /// The units that are in these hands.
    fn of(&self, member: &str) -> impl Iterator<Item = u32> {
        self.hands.iter().filter(move |(_, hands)| *hands == member).map(|(unit, _)| *unit)
    }

    /// What a worker is to compute of a round that is not complete; or when to look again.
    fn choose(&mut self, said: &GatherRequest, now: Instant) -> Result<Vec<u32>, Option<Instant>> {
        let Some(round) = self.rounds.get_mut(&said.round) else { return Err(None) };
        let missing: Vec<u32> = (0..said.units).filter(|unit| !round.partials.contains_key(unit)).collect();
        let is_in = |unit: &u32| self.hands.get(unit).map(String::as_str);
        let own: Vec<u32> =
            missing.iter().copied().filter(|unit| is_in(unit) == Some(&said.member)).collect();
        if !own.is_empty() {
            return Ok(own);
        }
        let mut loads = BTreeMap::<&str, usize>::new();
        self.hands.values().for_each(|hands| *loads.entry(hands).or_default() += 1);
        let load = loads.get(&*said.member).copied().unwrap_or(0);
        // When it may go to this worker.
        let free_at = |unit: &u32| match is_in(unit) {
            None if *unit == said.first => round.since,
            // Somebody may be about to begin with it.
            None => round.since + self.took,
            Some(hands) if loads[hands] > load + 1 => round.since,
            Some(_) => {
                let (at, times) = *round.moved.get(unit).unwrap_or(&(round.since, 0));
                at + (self.took * PATIENCE + MOMENT) * 2u32.pow(times.min(10))
            }
        };
        // Of those that are free it takes the one that it was given: others were given theirs.
        let next = missing.iter().map(|unit| (free_at(unit), *unit != said.first, *unit)).min();
        match next {
            Some((at, _, unit)) if at <= now => {
                self.hands.insert(unit, said.member.clone());
                let (at, times) = round.moved.entry(unit).or_insert((now, 0));
                (*at, *times) = (now, *times + 1);
                Ok(vec![unit])
            }
            next => Err(next.map(|(at, ..)| at)),
        }
    }
}

impl Round {
    fn new(said: &GatherRequest, since: Instant) -> Self {
        let GatherRequest { from, units, .. } = *said;
        let (partials, moved) = (BTreeMap::new(), BTreeMap::new());
        Self { since, from, units, partials, moved, ends: false, apart: false }
    }

    fn bytes(&self) -> usize {
        ROUND_BYTES + self.partials.values().map(Bytes::len).sum::<usize>()
    }

    fn is_of(&self, said: &GatherRequest) -> bool {
        (self.from, self.units) == (said.from, said.units)
    }

    fn is_complete(&self) -> bool {
        self.partials.len() == self.units as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOB: Digest = Digest::MIN;

    fn said(member: &str, round: u32, units: u32, has: &[u32]) -> GatherRequest {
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

    /// What a worker is told that has computed these units.
    async fn tell(
        gather_sessions: &GatherSessions,
        member: &str,
        round: u32,
        made: &[u32],
    ) -> GatherFrame<GatherResponse> {
        let partials = made.iter().map(|unit| partial(round, *unit)).collect();
        gather_sessions.gather(JOB, &said(member, round, 2, made), partials).await.unwrap()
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
        let gather_sessions = GatherSessions::default();
        assert_eq!(tell(&gather_sessions, "a", 0, &[]).await, todo(&[0]));
        assert_eq!(tell(&gather_sessions, "b", 0, &[]).await, todo(&[1]));
        for round in 0..5 {
            let both = tokio::join!(
                tell(&gather_sessions, "a", round, &[0]),
                tell(&gather_sessions, "b", round, &[1])
            );
            assert_eq!(both.0, complete(&[0], vec![partial(round, 1)]));
            assert_eq!(both.1, complete(&[1], vec![partial(round, 0)]));
        }
        let ending = GatherRequest { ends: true, ..said("a", 5, 2, &[0]) };
        let (a, b) = tokio::join!(
            gather_sessions.gather(JOB, &ending, vec![partial(5, 0)]),
            tell(&gather_sessions, "b", 5, &[1])
        );
        assert!(a.unwrap().about.ends && b.about.ends, "who wants to end ends it for all");
    }

    #[tokio::test(start_paused = true)]
    async fn whoever_asks_first_each_gets_the_unit_that_it_was_given() {
        let gather_sessions = GatherSessions::default();
        assert_eq!(tell(&gather_sessions, "b", 0, &[]).await, todo(&[1]));
        assert_eq!(tell(&gather_sessions, "a", 0, &[]).await, todo(&[0]));
    }

    #[tokio::test(start_paused = true)]
    async fn one_alone_does_all_and_shares_with_who_comes_later() {
        let gather_sessions = GatherSessions::default();
        assert_eq!(tell(&gather_sessions, "a", 0, &[0]).await, todo(&[1]));
        for round in 0..9 {
            assert_eq!(tell(&gather_sessions, "a", round, &[0, 1]).await, complete(&[0, 1], Vec::new()));
        }
        // It computes nothing until it has come to where the other is.
        for round in 0..8 {
            let all = vec![partial(round, 0), partial(round, 1)];
            assert_eq!(tell(&gather_sessions, "b", round, &[]).await, complete(&[], all));
        }
        assert!(tell(&gather_sessions, "b", 8, &[]).await.about.complete);
        assert_eq!(
            tell(&gather_sessions, "b", 9, &[]).await,
            todo(&[1]),
            "from who has more, the one that it was given"
        );
        let (a, b) = tokio::join!(tell(&gather_sessions, "a", 9, &[0]), tell(&gather_sessions, "b", 9, &[1]));
        assert_eq!((a.about.todo, b.about.todo), (vec![0], vec![1]));
    }

    #[tokio::test(start_paused = true)]
    async fn what_a_dead_worker_had_goes_to_another_soon() {
        let gather_sessions = GatherSessions::default();
        tokio::join!(tell(&gather_sessions, "a", 0, &[0]), tell(&gather_sessions, "b", 0, &[1]));
        let start = Instant::now();
        assert_eq!(tell(&gather_sessions, "a", 1, &[0]).await, todo(&[1]));
        assert!(start.elapsed() < Duration::from_millis(60), "{:?}", start.elapsed());
        assert_eq!(tell(&gather_sessions, "a", 1, &[0, 1]).await, complete(&[0, 1], Vec::new()));
    }

    #[tokio::test(start_paused = true)]
    async fn partials_of_other_states_do_not_mix_and_slow_rounds_part_the_workers() {
        let gather_sessions = GatherSessions::default();
        tell(&gather_sessions, "a", 0, &[0]).await;
        for other in [
            GatherRequest { from: Digest::of(b"other"), ..said("b", 0, 2, &[]) },
            said("b", 0, 3, &[]),
            GatherRequest { apart: true, ..said("b", 0, 2, &[]) },
        ] {
            let refused = gather_sessions.gather(JOB, &other, vec![partial(0, 1)]).await;
            assert_eq!(refused.map_err(|problem| problem.status), Err(404), "{other:?}");
        }
        let a = gather_sessions.gather(JOB, &said("a", 0, 2, &[0]), Vec::new()).await;
        assert_eq!(a.map_err(|problem| problem.status), Err(404), "b has parted them");
        let next = tell(&gather_sessions, "a", 1, &[0, 1]).await;
        assert!(next.about.complete, "until the next round");
    }

    #[tokio::test(start_paused = true)]
    async fn memory_is_bounded_and_given_back() {
        let gather_sessions = GatherSessions::default();
        let large = Bytes::from(vec![7; MAX_BYTES / 5]);
        for round in 0..9 {
            let all = vec![(0, large.clone()), (1, large.clone())];
            assert!(
                gather_sessions.gather(JOB, &said("a", round, 2, &[0, 1]), all).await.unwrap().about.complete
            );
            let meeting = &gather_sessions.lock()[&JOB];
            assert_eq!(meeting.bytes, meeting.rounds.values().map(Round::bytes).sum::<usize>());
            assert!(meeting.bytes <= MAX_BYTES);
        }
        let late = gather_sessions.gather(JOB, &said("b", 0, 2, &[]), Vec::new()).await;
        assert_eq!(late.map_err(|problem| problem.status), Err(404));
        tokio::time::sleep(IDLE * 3).await;
        assert!(gather_sessions.lock().is_empty());
    }

    /// Workers of the version before say it so, and those of the next one will have to hear it.
    #[test]
    fn parcels_stay_as_they_are() {
        let head = format!(
            "[{{\"member\":\"a\",\"round\":3,\"from\":\"{JOB}\",\"units\":2,\"first\":0,\"has\":[1],\
             \"took_us\":1000,\"ends\":false,\"apart\":false}},[[1,3]]]"
        );
        let packed = [&(head.len() as u32).to_le_bytes(), head.as_bytes(), b"3/1"].concat();
        let parcel = GatherFrame { about: said("a", 3, 2, &[1]), partials: vec![partial(3, 1)] };
        assert_eq!(parcel.encode().concat(), packed);
        let told = GatherFrame {
            about: GatherResponse { complete: true, todo: vec![0], ends: false },
            partials: Vec::new(),
        };
        let head = br#"[{"complete":true,"todo":[0],"ends":false},[]]"#;
        assert_eq!(told.encode().concat(), [&(head.len() as u32).to_le_bytes(), &head[..]].concat());
    }

    #[test]
    fn parcels_arrive_whole_or_not_at_all() {
        let parcel =
            GatherFrame { about: said("a", 3, 2, &[1]), partials: vec![partial(3, 1), (0, Bytes::new())] };
        let packed = Bytes::from(parcel.encode().concat());
        assert_eq!(GatherFrame::decode(packed.clone()), Some(parcel));
        for length in 0..packed.len() {
            assert_eq!(GatherFrame::<GatherRequest>::decode(packed.slice(..length)), None, "{length}");
        }
        assert_eq!(GatherFrame::<GatherRequest>::decode([&packed[..], b"x"].concat().into()), None);
        assert_eq!(GatherFrame::<GatherRequest>::decode(vec![255; 99].into()), None);
    }
}
