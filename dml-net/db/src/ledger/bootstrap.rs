//! Creation of the ledger, at the first write.
//!
//! The node that receives the write collects a durable pledge from every active node, in address order. A node pledges
//! only once, so the node with the lowest address decides between concurrent proposals, and at most one ledger gets
//! the pledges of a majority.

use std::{sync::Arc, time::Duration};

use dml_core::{NodeId, ledger::LedgerId};
use dml_net_protocol::{
    ledger::{REQUEST_TIMEOUT, no_quorum},
    problem::Problem,
    random::random,
};
use futures_util::future::{join_all, try_join_all};

use super::{
    context::{Context, Survey},
    format::{LedgerSnapshot, Members, Pledge},
    message::PeerRequest,
    peers::SNAPSHOT_TIMEOUT,
    replica::Replica,
};

/// The time after its start for which a node without a ledger waits to be contacted, unless `--expect` is set. It and
/// the nodes that it knows may have lost their disks, and the others try a lost address every five seconds.
const DISCOVERY_DELAY: Duration = Duration::from_secs(6);

impl Context {
    /// Returns this node's replica, or `None` if the cluster has no ledger and `creates` is not set. After an error,
    /// trying again may succeed.
    pub(super) async fn find_or_create(&self, creates: bool) -> Result<Option<Arc<Replica>>, Problem> {
        if let Some(replica) = self.local.replica().await {
            return Ok(Some(replica));
        }
        let survey = self.survey().await;
        if survey.replicas().next().is_some() {
            // The leader adds this node shortly.
            return Err(no_quorum("this db node has not joined the others yet"));
        }
        survey.require_complete()?;
        self.require_founders(survey.0.len()).await?;
        // After a pledge, a ledger may be running on unreachable nodes, so even a read must complete the bootstrap.
        if !creates && survey.statuses().all(|(_, status)| status.identity.pledge.is_none()) {
            return Ok(None);
        }
        let pledge = self.collect_pledges(&survey).await?;
        self.create(pledge).await?;
        Ok(self.local.replica().await)
    }

    /// Fails unless this many nodes are enough to rule out a ledger on the others.
    async fn require_founders(&self, count: usize) -> Result<(), Problem> {
        let replaced = self.host.replaced_members().await;
        let known = self.peers.known().iter().filter(|member| !replaced.contains(&member.id)).count();
        let expect = self.options.expect.unwrap_or(if self.options.has_seeds { 2 } else { 1 });
        if count < expect {
            return Err(no_quorum(format_args!(
                "only {count} of the {expect} that --expect requires are active"
            )));
        }
        if 2 * count <= known {
            return Err(no_quorum(format_args!("only {count} of {known} are active")));
        }
        if self.options.expect.is_none()
            && !self.peers.is_standalone()
            && self.started.elapsed() < DISCOVERY_DELAY
        {
            return Err(Problem::unavailable(
                "this db node has just started and is waiting for others: try again",
            ));
        }
        Ok(())
    }

    /// Returns this node and the others that responded to the survey, in address order. A node whose disk is full
    /// would block the bootstrap, so it joins later.
    fn founders(&self, survey: &Survey) -> Vec<NodeId> {
        let is_writable =
            |node: &NodeId| matches!(survey.0.get(node), Some(Ok(status)) if status.is_writable);
        let known = self.peers.known().into_iter().map(|member| member.id);
        known.filter(|node| *node == self.peers.me.id || is_writable(node)).collect()
    }

    /// Returns a new ledger whose members are the founders.
    ///
    /// They store their replica IDs first. Otherwise a restart would change them, and the pledges would hold for a
    /// ledger whose voters no longer exist.
    pub(super) async fn propose(&self, survey: &Survey) -> Result<Pledge, Problem> {
        let enlist = |node: NodeId| async move {
            let replica = match node == self.peers.me.id {
                true => self.local.enlist().await?,
                false => self.peers.ask(node, PeerRequest::Enlist, REQUEST_TIMEOUT).await?,
            };
            Ok::<_, Problem>((replica, node))
        };
        let replicas = try_join_all(self.founders(survey).into_iter().map(enlist)).await?;
        Ok(Pledge { ledger: LedgerId::new(random()), members: Members::new(&replicas) })
    }

    /// Returns a ledger to which a majority has pledged.
    async fn collect_pledges(&self, survey: &Survey) -> Result<Pledge, Problem> {
        // Continue the most advanced earlier attempt, because its pledges cannot be withdrawn.
        let pledges = || survey.statuses().filter_map(|(_, status)| status.identity.pledge.as_ref());
        let mut chosen = pledges()
            .max_by_key(|pledge| (pledges().filter(|other| other == pledge).count(), *pledge))
            .cloned();
        let founders = self.founders(survey);
        self.require_founders(founders.len()).await?;
        let mut count = 0;
        for node in founders {
            let proposal = match &chosen {
                Some(chosen) => chosen.clone(),
                None => self.propose(survey).await?,
            };
            let held = match node == self.peers.me.id {
                true => self.local.pledge(proposal).await?,
                false => self.peers.ask(node, PeerRequest::Pledge(proposal), REQUEST_TIMEOUT).await?,
            };
            let held = held.ok_or_else(|| no_quorum("this db node has not joined the others yet"))?;
            count += usize::from(*chosen.get_or_insert_with(|| held.clone()) == held);
        }
        self.require_founders(count).await?;
        Ok(chosen.expect("at least this node has pledged"))
    }

    /// Starts a new ledger on all its members.
    pub(super) async fn create(&self, pledge: Pledge) -> Result<(), Problem> {
        let others: Vec<NodeId> = pledge.members.hosts.values().copied().collect();
        let snapshot = LedgerSnapshot::initial(pledge);
        self.local.adopt(snapshot.clone(), false).await?;
        tracing::info!(ledger = %snapshot.lineage.id, nodes = others.len(), "created the ledger");
        // A node that misses this is invited again by a running replica.
        self.invite(others, &snapshot, false).await;
        if let Some(replica) = self.local.replica().await.filter(|replica| replica.leader().is_none()) {
            let members = replica.members();
            // A sole voter has campaigned already.
            if members.is_voter(replica.id) && members.hosts.len() > 1 {
                replica.campaign().await;
            }
        }
        Ok(())
    }

    /// Asks other nodes to adopt a ledger, and returns the errors.
    pub(super) async fn invite(
        &self,
        nodes: Vec<NodeId>,
        snapshot: &LedgerSnapshot,
        force: bool,
    ) -> Vec<Problem> {
        let invitations = nodes.into_iter().filter(|node| *node != self.peers.me.id).map(|node| {
            let request = PeerRequest::Adopt { snapshot: Box::new(snapshot.clone()), force };
            self.peers.ask::<()>(node, request, SNAPSHOT_TIMEOUT)
        });
        join_all(invitations).await.into_iter().filter_map(Result::err).collect()
    }
}
