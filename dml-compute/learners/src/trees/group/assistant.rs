//! An assistant's side of a group.

use std::time::Duration;

use super::{
    booster::boost,
    exchange::{Group, Membership, Ready, Step, StepReport, encode, receive, unexpected},
    shard::Shard,
};
use crate::{
    Fit, WorkError,
    interface::host::{Connection, Hosting},
    trees::boosting::{
        gradient_boosting::{BoostingContext, BoostingState, bins},
        objective::BoostingObjective,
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
    let context = BoostingContext { fit, bins: &*bins(fit)?, objective: &BoostingObjective::new(fit)? };
    coordinator.send(&encode(&Ready { row_memory: hosting.row_memory }))?;

    let mut state = None;
    let mut member = None;
    loop {
        let step: Step = receive(&mut *coordinator, STEP_TIMEOUT)?;
        let before = step.state.or(state).ok_or_else(unexpected)?;
        if let Some(membership) = step.membership {
            member = Some(join(context, hosting, &before, membership, member)?);
        }
        let Member { rank, shard, others } = member.as_mut().ok_or_else(unexpected)?;
        let connections = std::iter::once(&mut coordinator).chain(others).collect();
        let group = Group::new(*rank, connections, step.timeouts);
        let (boosted, _) = boost(context, shard, group, &before, step.iterations)?;
        let report =
            StepReport { speed: hosting.host.speed(), wants_to_leave: hosting.host.wants_to_leave() };
        coordinator.send(&encode(&report))?;
        state = Some(before.with_iterations(boosted)?);
    }
}

/// Takes a place in a new group, and keeps the rows that it can from the previous one.
fn join(
    context: BoostingContext,
    hosting: Hosting,
    state: &BoostingState,
    membership: Membership,
    previous: Option<Member>,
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
            let ready = previous.map(|shard| shard.into_chunks(&chunks)).unwrap_or_default();
            Shard::load(context, hosting, &state.ensemble, chunks, ready)?
        }
    };
    Ok(Member { rank, shard, others })
}
