//! Keeps the bulletins of all db nodes current while workers wait, and applies them to those workers.

use std::{collections::BTreeMap, sync::Weak, time::Duration};

use dml_core::{Digest, Node, NodeId, node::Bulletin};
use dml_net_protocol::standby::{BULLETIN, MAX_WAIT};
use dml_net_transport::{
    peer::Peer,
    rpc::{JSON, RpcRequest, call},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::{DbState, membership::Membership};

/// The bounds of the interval between passes. It grows with the cost of a bulletin.
const MIN_INTERVAL: Duration = Duration::from_millis(50);
const MAX_INTERVAL: Duration = Duration::from_millis(250);

/// The ratio of that interval to the time that the state machine spends on a bulletin.
const INTERVAL_PER_COST: u32 = 50;

/// The time after the last waiting worker for which other db nodes are still followed.
const LINGER: Duration = Duration::from_secs(2);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The delay after a failed request.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The latest bulletin of each other db node, or `None` if that is unknown. Dropping a receiver ends its requests.
type Subscriptions = BTreeMap<NodeId, watch::Receiver<Option<Bulletin>>>;

/// Runs until the node is dropped.
pub(crate) async fn run(state: Weak<DbState>) {
    let mut subscriptions = Subscriptions::new();
    let mut follow_until = Instant::now();
    while let Some(state) = state.upgrade() {
        if !state.standby.waiters().is_empty() {
            follow_until = Instant::now() + LINGER;
        }
        let is_following = Instant::now() < follow_until;
        if !is_following {
            subscriptions.clear();
        }
        if !is_following && state.standby.bulletin.is_closed() {
            let demand = state.standby.demand.clone();
            drop(state);
            let _ = timeout(MAX_WAIT, demand.notified()).await;
            continue;
        }
        let summarize = |node: &Node| {
            let start = Instant::now();
            (node.bulletin(), start.elapsed())
        };
        let Some((mut bulletin, cost)) = state.inbox.inspect(summarize).await else {
            // The state machine has stopped, so the workers must find another db node.
            return drop(std::mem::take(&mut *state.standby.waiters()));
        };
        if *state.standby.bulletin.borrow() != bulletin {
            state.standby.bulletin.send_replace(bulletin.clone());
        }
        if is_following {
            subscribe(&state, &mut subscriptions);
            let mut is_complete = true;
            for subscription in subscriptions.values() {
                match &*subscription.borrow() {
                    Some(remote) => bulletin.extend(remote),
                    None => is_complete = false,
                }
            }
            state.standby.waiters().wake(Instant::now(), bulletin, is_complete);
        }
        drop(state);
        sleep((cost * INTERVAL_PER_COST).clamp(MIN_INTERVAL, MAX_INTERVAL)).await;
    }
}

/// Follows exactly the active db nodes.
fn subscribe(state: &DbState, subscriptions: &mut Subscriptions) {
    let mut earlier = std::mem::take(subscriptions);
    let others = state.membership.iter().flat_map(Membership::nodes);
    for id in others.filter(|other| other.health.is_active()).map(|other| other.member.id) {
        if let Some(open) = earlier.remove(&id).filter(|subscription| subscription.has_changed().is_ok()) {
            subscriptions.insert(id, open);
        } else if let Some(peer) = state.message_sender.as_ref().and_then(|sender| sender.peer(id)) {
            let (latest, subscription) = watch::channel(None);
            subscriptions.insert(id, subscription);
            tokio::spawn(async move {
                tokio::select! {
                    () = follow(&peer, &latest) => {}
                    () = latest.closed() => {}
                }
            });
        }
    }
}

/// Publishes a db node's bulletins until a request fails. The next subscription looks up its address again.
async fn follow(peer: &Peer, latest: &watch::Sender<Option<Bulletin>>) {
    let mut known = None;
    while let Some(bulletin) = fetch(peer, known).await {
        known = Some(Digest::of_value(&bulletin));
        latest.send_replace(Some(bulletin));
        sleep(MIN_INTERVAL).await;
    }
    latest.send_replace(None);
    sleep(RETRY_DELAY).await;
}

async fn fetch(peer: &Peer, known: Option<Digest>) -> Option<Bulletin> {
    let body = serde_json::to_vec(&known).expect("a digest is plain data");
    let rpc = RpcRequest { wait: MAX_WAIT, ..RpcRequest::post(BULLETIN, JSON, body.into()) };
    let (_, bytes) = call(peer, &rpc, REQUEST_TIMEOUT).await.ok()?;
    serde_json::from_slice(&bytes).ok()
}
