//! Taking and doing pieces of work.

use std::{
    collections::BTreeMap,
    panic::AssertUnwindSafe,
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::body::Bytes;
use dml_compute::{Engine, WorkError, engine::Outcome as Folded, search::History};
use dml_core::{
    Body, Digest, Parent, StudySpec, Training, Work,
    lease::{Lease, MAX_LOST_LEASES, Piece, Slot},
    node::{Assignment, Claim, Outcome, Request, Response},
    routing,
};
use tokio::{runtime::Handle, task::JoinSet, time::Instant};

use super::{
    WorkerState,
    inputs::BlockingInputs,
    rounds::{GatherParticipant, UnitOutput},
};
use crate::{
    link::LinkError,
    telemetry::trace::{Trace, propagate},
};

/// How long a claim waits at the db node for work.
const CLAIM_WAIT: Duration = Duration::from_secs(20);

/// The pause after a db node did not answer: doubled each time up to the longest.
const PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

/// How long a piece rests whose inputs could not be had.
const RETRY: Duration = Duration::from_secs(1);

/// A piece that somebody else may have at once.
const FREE: Outcome = Outcome::Released { pause_ms: 0 };

/// How many times a result is handed over again that the db nodes have lost before it was reported.
const REPUTS: u32 = 3;

/// The leases that this worker holds, for the renewals.
type Held = Arc<Mutex<BTreeMap<Slot, (Lease, Duration)>>>;

pub(super) async fn run(shared: Arc<WorkerState>) {
    let mut stop = shared.stop.subscribe();
    let held = Held::default();
    // In a set, so that they end with this future, also when it is dropped: leases of what nobody does would live on.
    let mut renewals = JoinSet::new();
    renewals.spawn(renew(shared.clone(), held.clone()));
    let mut work: JoinSet<()> = JoinSet::new();
    let mut pause = PAUSE;
    loop {
        let free = shared.options.slots.saturating_sub(work.len());
        if free == 0 {
            tokio::select! {
                Some(_) = work.join_next() => {}
                _ = stop.wait_for(|stop| *stop) => break,
            }
            continue;
        }
        // A claim is never given up while it waits: what it may just have been granted would rest until the lease
        // runs out. Slots that become free meanwhile are offered by the next claim.
        let wait = if work.is_empty() { CLAIM_WAIT } else { BUSY_WAIT };
        let request = Request::Claim(claim(&shared, free, wait));
        let answer = tokio::select! {
            answer = shared.link.ask(&request) => answer,
            _ = stop.wait_for(|stop| *stop) => break,
        };
        match answer {
            Ok(Response::Work(assignments)) => {
                pause = PAUSE;
                if assignments.is_empty() && work.is_empty() {
                    shared.engine.rest();
                }
                for assignment in assignments {
                    work.spawn(work_on(shared.clone(), held.clone(), assignment));
                }
            }
            Ok(_) | Err(_) => {
                if let Err(error) = answer {
                    tracing::debug!(%error, "no work could be had");
                }
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(LONGEST_PAUSE);
            }
        }
        while work.try_join_next().is_some() {}
    }
    while work.join_next().await.is_some() {}
}

/// With work under way, a claim waits less: the slots that become free meanwhile are offered soon.
const BUSY_WAIT: Duration = Duration::from_millis(200);

fn claim(shared: &WorkerState, slots: usize, wait: Duration) -> Claim {
    Claim {
        worker: shared.options.name.clone(),
        slots: slots as u32,
        capacity: shared.options.slots as u32,
        have: shared.cache.datasets(),
        address: shared.options.address,
        wait_ms: wait.as_millis() as u64,
    }
}

/// Does a piece, and then those that come with the answers to the reports.
async fn work_on(shared: Arc<WorkerState>, held: Held, assignment: Assignment) {
    let mut next = Some(assignment);
    while let Some(assignment) = next {
        let lease = assignment.lease;
        if *shared.stop.borrow() {
            // Whoever stops begins nothing more.
            hand_in(&shared, &held, lease, Done::nothing(lease.slot, FREE)).await;
            return;
        }
        let Slot { job, round, .. } = lease.slot;
        let trace = Trace::new();
        let span = move || tracing::info_span!("piece", %trace, %job, round);
        next = trace.scope(span, carry_out(shared.clone(), held.clone(), assignment)).await;
    }
}

/// Renews all leases in one request, twice in the life of a lease.
async fn renew(shared: Arc<WorkerState>, held: Held) {
    loop {
        let leases: Vec<(Lease, Duration)> =
            held.lock().expect("nobody panics while holding it").values().copied().collect();
        let life = leases.iter().map(|(_, life)| *life).min().unwrap_or(Duration::from_secs(20));
        tokio::time::sleep(life / 2).await;
        let leases: Vec<Lease> =
            held.lock().expect("nobody panics while holding it").values().map(|(lease, _)| *lease).collect();
        if leases.is_empty() {
            continue;
        }
        match shared.link.ask(&Request::Renew { worker: shared.options.name.clone(), leases }).await {
            Ok(Response::Lost(lost)) if !lost.is_empty() => {
                tracing::info!(
                    count = lost.len(),
                    "leases were lost: the results will count all the same if they are the first"
                );
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "leases could not be renewed"),
        }
    }
}

/// Does one piece and reports what came of it. Gives the next one, if there is one.
async fn carry_out(shared: Arc<WorkerState>, held: Held, assignment: Assignment) -> Option<Assignment> {
    let lease = assignment.lease;
    let life = Duration::from_millis(assignment.lease_ms.max(2));
    let before = held.lock().expect("nobody panics while holding it").insert(lease.slot, (lease, life));
    if before.is_some() {
        // It is being computed here already, under a lease that the db node has forgotten: the new one keeps it.
        return None;
    }
    let (metrics, start) = (&shared.metrics, Instant::now());
    metrics.started.add(1);
    let dataset = assignment.spec.work.dataset();
    let (done, counter) = match compute(&shared, assignment).await {
        Ok(done) => (done, &metrics.done),
        Err(Undone::Later(_)) if is_deleted(&shared, dataset).await => {
            // Nobody may delete what is in use, but db nodes that do not hear each other do not know of that.
            let why =
                format!("dataset {} was deleted meanwhile: upload it again, and begin anew", dataset.short());
            (Done::nothing(lease.slot, Outcome::Failed(why)), &metrics.failed)
        }
        Err(Undone::Input(why)) => (Done::nothing(lease.slot, Outcome::Failed(why)), &metrics.failed),
        Err(Undone::Later(why)) => {
            tracing::warn!(%why, "a piece of work could not be done now");
            let outcome = Outcome::Released { pause_ms: RETRY.as_millis() as u64 };
            (Done::nothing(lease.slot, outcome), &metrics.returned)
        }
    };
    let next = hand_in(&shared, &held, lease, done).await;
    metrics.took.observe(start.elapsed());
    counter.add(1);
    let last = held.lock().expect("nobody panics while holding it").remove(&lease.slot);
    if let Some((lease, _)) = last.filter(|(last, _)| last.epoch != next.reported.epoch) {
        // It was granted anew before the answer to the report came, and nobody is at it.
        let _ = shared.link.ask(&Request::Report { lease, outcome: FREE }).await;
    }
    next.piece
}

/// Whether all db nodes that know of a thing know that it was deleted.
async fn is_deleted(shared: &WorkerState, id: Digest) -> bool {
    let Ok(Response::Route(route)) = shared.link.ask(&Request::Route { id }).await else { return false };
    let mut holders = route.holders.iter().filter(|holder| holder.active).peekable();
    holders.peek().is_some() && holders.all(|holder| holder.held == routing::Held::Dead)
}

/// Whether all db nodes are there and know nothing of a thing: they may have lost their disks.
async fn is_unknown(shared: &WorkerState, id: Digest) -> bool {
    let is_refused = matches!(shared.link.ask(&Request::Route { id }).await, Ok(Response::Refused(_)));
    is_refused && shared.link.nodes().iter().all(|(_, _, is_active, _)| *is_active)
}

/// What came of a piece.
struct Done {
    /// Which piece it is the result of: a later one, if several rounds were gone through.
    slot: Slot,
    outcome: Outcome,
    /// The bytes of the result. They are kept until it is reported, for the node that has them may be gone.
    bytes: Option<Bytes>,
}

impl Done {
    fn nothing(slot: Slot, outcome: Outcome) -> Self {
        Self { slot, outcome, bytes: None }
    }
}

/// What follows a report.
struct Next {
    piece: Option<Assignment>,
    /// The lease under which it was.
    reported: Lease,
}

/// Reports what came of a piece. If no db node takes it, the piece is free again at once.
async fn hand_in(shared: &WorkerState, held: &Held, lease: Lease, done: Done) -> Next {
    let latest = || {
        let held = held.lock().expect("nobody panics while holding it");
        held.get(&lease.slot).map_or(lease, |(latest, _)| *latest)
    };
    let (mut piece, mut reported) = (None, latest());
    if let Err(refused) = report(shared, reported, done, &mut piece).await {
        tracing::warn!(%refused, "a result was refused: its piece is handed back");
        reported = latest();
        if let Err(error) = report(shared, reported, Done::nothing(lease.slot, FREE), &mut piece).await {
            tracing::warn!(%error, "a piece could not be handed back: its lease will run out");
        }
    }
    Next { piece, reported }
}

/// Reports until a db node has heard it, or the worker stops; an error if they do not take it. The next piece is asked for
/// with the report.
async fn report(
    shared: &WorkerState,
    lease: Lease,
    done: Done,
    next: &mut Option<Assignment>,
) -> Result<(), LinkError> {
    let Done { slot, outcome, bytes } = done;
    let request = Request::Report { lease: Lease { slot, ..lease }, outcome };
    let (mut pause, mut reputs) = (PAUSE, 0);
    // Who went through several rounds is told to go on, unless another job waits.
    let mut asks = slot == lease.slot;
    while !*shared.stop.borrow() || pause < LONGEST_PAUSE {
        let wants = asks && next.is_none() && !*shared.stop.borrow();
        let more = wants.then(|| claim(shared, 1, Duration::ZERO));
        let (answer, work) = shared.link.report(&request, more).await;
        *next = next.take().or(work.into_iter().next());
        match answer {
            Ok(Response::Refused(refusal)) => {
                tracing::debug!(%refusal, "a result was not needed");
                return Ok(());
            }
            Ok(Response::Work(work)) => {
                *next = next.take().or(work.into_iter().next());
                return Ok(());
            }
            Ok(_) => return Ok(()),
            Err(LinkError::Problem(problem)) if problem.status < 500 => match &bytes {
                Some(bytes) if problem.code == "blob-missing" && reputs < REPUTS => {
                    tracing::info!(%problem, "a result is handed over again");
                    reputs += 1;
                    keep(shared, bytes.clone()).await?;
                }
                Some(_) | None => return Err(problem.into()),
            },
            Err(LinkError::Problem(_)) if is_unknown(shared, lease.root).await => {
                tracing::info!(root = %lease.root, "a result is of something that no db node knows any more");
                return Ok(());
            }
            Err(error) => {
                tracing::warn!(%error, "a result could not be reported");
                // What came with the refusal would wait as long as this does.
                asks = false;
                if let Some(Assignment { lease, .. }) = next.take() {
                    let _ = shared.link.ask(&Request::Report { lease, outcome: FREE }).await;
                }
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(LONGEST_PAUSE);
            }
        }
    }
    Ok(())
}

/// Why a piece has no result.
enum Undone {
    /// The input is at fault.
    Input(String),
    /// Something could not be had now.
    Later(String),
}

impl From<LinkError> for Undone {
    fn from(error: LinkError) -> Self {
        if let LinkError::Problem(problem) = &error
            && problem.status == 413
        {
            return Self::Input(problem.detail.clone());
        }
        Self::Later(error.to_string())
    }
}

impl From<WorkError> for Undone {
    fn from(error: WorkError) -> Self {
        match error {
            WorkError::Unavailable(why) => Self::Later(why),
            WorkError::Input(_) | WorkError::Corrupt { .. } | _ => Self::Input(error.to_string()),
        }
    }
}

/// Computes a piece and hands its result to a db node.
async fn compute(shared: &Arc<WorkerState>, assignment: Assignment) -> Result<Done, Undone> {
    let Assignment { lease, spec, progress, lost, .. } = assignment;
    let slot = lease.slot;
    let round = slot.round;
    let has_more = spec.plan.rounds > 1;
    let state = match progress.state {
        Some(state) => Some(shared.blob(state).await?),
        None => None,
    };
    let mut partials = Vec::new();
    if lease.slot.piece == Piece::Fold {
        for partial in progress.units.values() {
            partials.push(shared.blob(*partial).await?);
        }
    }
    let inputs = BlockingInputs::for_units(shared.clone(), spec.plan.units);
    let search = match (&spec.work, lease.slot.piece) {
        (Work::Search { study, .. }, Piece::Fold) => spec.parent.map(|parent| (parent, study.clone())),
        _ => None,
    };
    let (shared_too, runtime) = (shared.clone(), Handle::current());
    let compute = move || -> Result<UnitOutput, WorkError> {
        let engine = &shared_too.engine;
        if let Piece::Unit(unit) = slot.piece
            && GatherParticipant::can_share(&spec)
        {
            let member =
                GatherParticipant { shared: &shared_too, runtime, inputs: &inputs, spec: &spec, slot, unit };
            if let Some(made) = member.run_rounds(state.as_ref()) {
                return Ok(made);
            }
        }
        let state = state.as_deref();
        let unit = |index| {
            if lost >= MAX_LOST_LEASES && spec.work.can_abandon_units() {
                return Engine::give_up(&spec, round, index, state);
            }
            engine.unit(&spec, round, index, state, &inputs)
        };
        match slot.piece {
            Piece::Unit(index) => Ok((slot, unit(index)?, None)),
            Piece::Fold => {
                let Folded { state, finished } = match partials.is_empty() && spec.plan.units == 1 {
                    true => engine.fold(&spec, round, state, &[unit(0)?], &inputs)?,
                    false => engine.fold(&spec, round, state, &partials, &inputs)?,
                };
                Ok((slot, state, Some(finished)))
            }
        }
    };
    // A panic is a fault of a learner; it would come again on any worker.
    let guarded = move || std::panic::catch_unwind(AssertUnwindSafe(compute));
    let done = tokio::task::spawn_blocking(propagate(guarded))
        .await
        .map_err(|error| Undone::Later(error.to_string()))?;
    let (slot, bytes, finished) = done.unwrap_or_else(|panic| {
        let words =
            panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        Err(WorkError::Input(format!("the learner panicked: {}", words.unwrap_or("without words"))))
    })?;
    if let Some((id, study)) = search.filter(|_| finished == Some(true)) {
        train_best(shared, id, &study, &bytes).await?;
    }
    let bytes = Bytes::from(bytes);
    let digest = keep(shared, bytes.clone()).await?;
    if has_more {
        // The next round begins with it, perhaps here.
        shared.cache.insert_blob(digest, &bytes);
    }
    let outcome = match finished {
        None => Outcome::Partial(digest),
        Some(finished) => Outcome::State { state: digest, finished },
    };
    Ok(Done { slot, outcome, bytes: Some(bytes) })
}

/// Creates the training in which a study ends. It is there before the study counts as finished; should this worker die in
/// between, the next one creates the same.
async fn train_best(
    shared: &WorkerState,
    id: Digest,
    study: &StudySpec,
    trials: &[u8],
) -> Result<(), Undone> {
    let dataset = shared.dataset(study.training.problem.dataset).await?;
    let trials = History::from_bytes(trials)?;
    let Some(spec) = shared.engine.best(study, &dataset, &trials) else { return Ok(()) };
    let watch = Request::Watch { id, seen: 0, wait_ms: 0 };
    let Response::Family { entries, .. } = shared.link.ask(&watch).await? else {
        return Err(Undone::Later("the study could not be had".into()));
    };
    let root = entries.into_iter().next().map(|entry| entry.record);
    let name = root.as_ref().and_then(|root| root.names.latest().map(String::from));
    let parent = root.as_ref().and_then(|root| Parent::of(root.body.as_ref()?));
    if parent.is_some_and(Parent::is_cancelled) {
        return Err(Undone::Later("the study was cancelled".into()));
    }
    let priority = parent.map(Parent::priority);
    let training = Training { spec, priority: priority.unwrap_or(0), stops: 0 };
    let created = shared.link.ask(&Request::Create { body: Body::Training(training), name }).await?;
    if let Response::Refused(refusal) = created { Err(Undone::Later(refusal.to_string())) } else { Ok(()) }
}

/// Hands a result to a db node. While none has time or room for it, it waits: what was computed is not lost by a db node that restarts.
async fn keep(shared: &WorkerState, bytes: Bytes) -> Result<Digest, LinkError> {
    let will_pass = |error: &LinkError| match error {
        LinkError::NoneAnswers(_) => true,
        LinkError::Problem(problem) => matches!(problem.status, 503 | 507),
        LinkError::NoBlob(_) | LinkError::Garbled(_) => false,
    };
    let mut pause = PAUSE;
    loop {
        match shared.link.put_blob(bytes.clone()).await {
            Err(error) if will_pass(&error) && !*shared.stop.borrow() => {
                tracing::warn!(%error, "a result waits for a db node");
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(LONGEST_PAUSE);
            }
            done => return done,
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::{
        Json, Router,
        extract::Path,
        http::StatusCode,
        routing::{post, put},
    };

    use dml_core::node::Refusal;

    use super::*;
    use crate::{
        link::Link,
        protocol::problem::Problem,
        transport::peer::Peer,
        worker::{Options, Worker},
    };

    /// A db node that loses blobs: it keeps none of the first few, and remembers all that it was told.
    #[derive(Default)]
    struct Stub {
        /// So many blobs find no room first.
        full: u32,
        loses: u32,
        puts: u32,
        kept: Vec<String>,
        reports: Vec<Outcome>,
        refuses: bool,
        /// It has lost its disk, and knows of no job.
        is_new: bool,
    }

    type Node = Arc<Mutex<Stub>>;

    fn put_blob(node: &Node, digest: String) -> Result<StatusCode, Problem> {
        let mut node = node.lock().unwrap();
        if node.full > 0 {
            node.full -= 1;
            return Err(Problem::new(StatusCode::INSUFFICIENT_STORAGE, "disk-full", "no room"));
        }
        node.puts += 1;
        if node.puts > node.loses {
            node.kept.push(digest);
        }
        Ok(StatusCode::NO_CONTENT)
    }

    fn ask(node: &Node, request: &Request) -> Result<Json<Response>, Problem> {
        let mut node = node.lock().unwrap();
        let Request::Report { outcome, .. } = request else {
            assert!(matches!(request, Request::Route { .. }) && node.is_new, "{request:?}");
            let refusal = Refusal::NotFound { what: "record".into(), text: String::new() };
            return Ok(Json(Response::Refused(refusal)));
        };
        node.reports.push(outcome.clone());
        if node.is_new {
            return Err(Problem::unavailable("nobody has the job"));
        }
        let named = request.blobs();
        if node.refuses && !named.is_empty() {
            return Err(Problem::bad_request("bad-request", "this node takes no result"));
        }
        match named.iter().find(|blob| !node.kept.contains(&blob.to_string())) {
            Some(blob) => Err(Problem::conflict("blob-missing", format!("blob {blob} is not here"))),
            None => Ok(Json(Response::Done)),
        }
    }

    async fn handed_in(full: u32, loses: u32, refuses: bool) -> (u32, Vec<Outcome>) {
        handed_to(Stub { full, loses, refuses, ..Stub::default() }).await
    }

    /// Hands a result to such a node, and tells what it has seen. The first put is that of the computation.
    async fn handed_to(stub: Stub) -> (u32, Vec<Outcome>) {
        let node = Node::new(Mutex::new(stub));
        let (this, that) = (node.clone(), node.clone());
        let router = Router::new()
            .route("/v1/ask", post(async move |Json(request): Json<Request>| ask(&this, &request)))
            .route(
                "/v1/blobs/{digest}",
                put(async move |Path(digest): Path<String>| put_blob(&that, digest)),
            );
        let link = Link::new([Peer::router(router)]);
        let worker =
            Worker::new(link, dml_compute::Engine::new(dml_compute::Registry::default()), Options::default());
        let bytes = Bytes::from_static(b"partial");
        let digest = keep(&worker.shared, bytes.clone()).await.unwrap();
        let slot = Slot { job: Digest::of(b"job"), round: 0, piece: Piece::Unit(0) };
        let lease = Lease { slot, root: slot.job, epoch: 1 };
        let done = Done { slot, outcome: Outcome::Partial(digest), bytes: Some(bytes) };
        hand_in(&worker.shared, &Held::default(), lease, done).await;
        let seen = node.lock().unwrap();
        (seen.puts, seen.reports.clone())
    }

    fn partial() -> Outcome {
        Outcome::Partial(Digest::of(b"partial"))
    }

    #[tokio::test]
    async fn a_result_that_the_db_nodes_lost_is_handed_over_again() {
        assert_eq!(handed_in(0, 0, false).await, (1, vec![partial()]));
        assert_eq!(handed_in(0, 1, false).await, (2, vec![partial(); 2]));
        assert_eq!(handed_in(0, 3, false).await, (4, vec![partial(); 4]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_result_of_what_no_db_node_knows_any_more_holds_nobody_up() {
        let handed = handed_to(Stub { is_new: true, ..Stub::default() });
        let (_, reports) = tokio::time::timeout(Duration::from_secs(60), handed).await.unwrap();
        assert!(reports.iter().all(|report| *report == partial()), "{reports:?}");
    }

    #[tokio::test]
    async fn a_result_waits_while_disks_are_full() {
        assert_eq!(handed_in(2, 0, false).await, (1, vec![partial()]));
    }

    #[tokio::test]
    async fn a_piece_whose_result_nobody_takes_is_free_at_once() {
        let lost = vec![partial(), partial(), partial(), partial(), FREE];
        assert_eq!(handed_in(0, u32::MAX, false).await, (4, lost));
        assert_eq!(handed_in(0, 0, true).await, (1, vec![partial(), FREE]));
    }
}
