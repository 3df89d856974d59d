//! An assistant's side of a group.

use std::time::Duration;

use super::{
    booster::boost,
    exchange::{Command, Group, Membership, Ready, StepReport, Welcome, decode, encode, receive, unexpected},
    shard::{Shard, loose_chunks},
};
use crate::{
    Fit, WorkError,
    interface::host::{Connection, Hosting},
    trees::{
        Bins,
        binning::binned::chunks::BinnedChunks,
        boosting::{
            gradient_boosting::{BoostingContext, BoostingState},
            objective::BoostingObjective,
        },
    },
};

/// The longest wait for the next step. The coordinator may be storing its state on a slow db node.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// An assistant's rows, and its connections to the other assistants.
struct Member {
    rank: usize,
    shard: Shard,
    others: Vec<Box<dyn Connection>>,
}

/// Runs the steps that the coordinator of a boosted fit sends. Returns the error that ended them, usually a closed connection.
pub fn assist(
    fit: &Fit,
    mut coordinator: Box<dyn Connection>,
) -> Result<std::convert::Infallible, WorkError> {
    let hosting = fit.rows.hosting().ok_or_else(unexpected)?;
    if !hosting.has_room {
        return Err(WorkError::Unavailable("the fit exceeds this worker's memory and disk cache".into()));
    }
    let Welcome::<Bins> { bins, chunks } = receive(&mut *coordinator, STEP_TIMEOUT)?;
    if bins.width() != fit.rows.width() {
        return Err(unexpected());
    }
    let context = BoostingContext { fit, bins: &bins, objective: &BoostingObjective::new(fit)? };
    coordinator.send(&encode(&Ready { row_memory: hosting.row_memory }))?;

    let (mut command, mut ready) = bin_until_first_command(context, hosting, chunks, &mut *coordinator)?;
    let mut state = None;
    let mut member: Option<Member> = None;
    loop {
        let step = match command {
            Command::Step(step) => *step,
            Command::Bin(chunk) => {
                let ready = member.map_or(ready, |Member { shard, .. }| {
                    let chunks = shard.chunks.clone();
                    shard.into_chunks(&chunks)
                });
                return supply(context, chunk, ready, &mut *coordinator);
            }
        };
        let before = step.state.or(state).ok_or_else(unexpected)?;
        if let Some(membership) = step.membership {
            member = Some(join(context, hosting, &before, membership, member, std::mem::take(&mut ready))?);
        }
        let Member { rank, shard, others } = member.as_mut().ok_or_else(unexpected)?;
        let connections = std::iter::once(&mut coordinator).chain(others).collect();
        let group = Group::new(*rank, connections, step.timeouts);
        let (boosted, _) = boost(context, shard, group, &before, step.iterations)?;
        if step.measures_speed {
            hosting.host.measure_speed();
        }
        let report =
            StepReport { speed: hosting.host.speed(), wants_to_leave: hosting.host.wants_to_leave() };
        coordinator.send(&encode(&report))?;
        state = Some(before.with_iterations(boosted)?);
        command = receive(&mut *coordinator, STEP_TIMEOUT)?;
    }
}

/// Sends `chunk` binned, and then the others that the coordinator requests.
fn supply(
    context: BoostingContext,
    mut chunk: usize,
    mut ready: BinnedChunks,
    coordinator: &mut dyn Connection,
) -> Result<std::convert::Infallible, WorkError> {
    let binners = context.bins.binners();
    while chunk < context.fit.rows.chunks() {
        ready.bin(context.fit.rows, &binners, &[chunk], false)?;
        coordinator.send(&encode(&ready.take(chunk)))?;
        let Command::Bin(next) = receive(coordinator, STEP_TIMEOUT)? else { break };
        chunk = next;
    }
    Err(unexpected())
}

/// Bins up to `count` of the chunks that the worker has cached, which it is likely to get, while the coordinator bins its own.
fn bin_until_first_command(
    context: BoostingContext,
    hosting: Hosting,
    count: usize,
    coordinator: &mut dyn Connection,
) -> Result<(Command, BinnedChunks), WorkError> {
    let mut cached = hosting.host.cached_chunks();
    cached.truncate(count.min(loose_chunks(context, hosting)));
    let binners = context.bins.binners();
    let mut ready = BinnedChunks::default();
    for window in cached.chunks(rayon::current_num_threads()) {
        if let Some(message) = coordinator.receive(Duration::ZERO)? {
            return Ok((decode(&message)?, ready));
        }
        ready.bin(context.fit.rows, &binners, window, hosting.row_memory.is_none())?;
    }
    Ok((receive(coordinator, STEP_TIMEOUT)?, ready))
}

/// Takes a place in a new group, and keeps the rows that it can from the previous one.
fn join(
    context: BoostingContext,
    hosting: Hosting,
    state: &BoostingState,
    membership: Membership,
    previous: Option<Member>,
    ready: BinnedChunks,
) -> Result<Member, WorkError> {
    let Membership { epoch, assistants, rank, chunks } = membership;
    if !(1..=assistants.len()).contains(&rank) || !chunks.is_sorted() {
        return Err(unexpected());
    }
    let others = (1..).zip(&assistants).filter(|(other, _)| *other != rank);
    let others = others.map(|(_, peer)| hosting.host.connect(epoch, peer)).collect::<Result<_, _>>()?;
    let shard = match previous.map(|member| member.shard) {
        Some(shard) if shard.chunks == chunks => shard,
        previous => {
            let ready = previous.map_or(ready, |shard| shard.into_chunks(&chunks));
            Shard::load(context, hosting, &state.ensemble, chunks, ready)?
        }
    };
    Ok(Member { rank, shard, others })
}
