//! Recovery from the loss of a majority and from a conflict between two ledgers. An administrator starts both,
//! because either can discard writes.

use std::time::Duration;

use dml_core::{
    ErrorCode, NodeId,
    ledger::{LedgerId, MAX_VOTERS},
};
use dml_net_protocol::{
    ledger::RECOVERY_TIMEOUT,
    problem::Problem,
    view::{LedgerState, LedgerView},
};
use tokio::time::Instant;

use super::{context::Context, message::PeerRequest, requests::conflict};

/// The interval between checks of a recovered ledger's members.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The time to wait for the other nodes to become voters of the recovered ledger.
const GROWTH_TIMEOUT: Duration = Duration::from_secs(20);

impl Context {
    /// Makes one ledger work on the active nodes: `keep`, or else the only one that they have.
    pub(super) async fn recover(&self, keep: Option<LedgerId>) -> Result<LedgerView, Problem> {
        let survey = self.survey().await;
        // A node that is active but silent may have the most recent log.
        survey.require_complete()?;
        let ledgers = survey.ledgers();
        let ledger = match (keep, Vec::from_iter(&ledgers).as_slice()) {
            (Some(keep), _) => Some(keep),
            (None, []) => None,
            (None, [only]) => Some(**only),
            (None, [first, second, ..]) => {
                return Err(conflict(**first, format_args!("there is also {second}")));
            }
        };
        match (ledger, survey.most_recent(ledger)) {
            (Some(ledger), None) => {
                let detail =
                    format!("no active db node has the ledger {ledger}: `dml cluster` lists the ledgers");
                return Err(Problem::not_found(detail));
            }
            (Some(ledger), Some((source, replica))) => {
                let recover = !survey.has_majority(replica);
                if !recover && ledgers.len() == 1 {
                    let detail = "a majority of the ledger's voters is active, so there is nothing to recover: lost \
                                  nodes are replaced automatically";
                    return Err(Problem::of(ErrorCode::HasQuorum, detail));
                }
                match source == self.peers.me.id {
                    true => self.impose(ledger, recover).await?,
                    false => {
                        self.peers
                            .ask(source, PeerRequest::Impose { ledger, recover }, RECOVERY_TIMEOUT)
                            .await?
                    }
                }
            }
            // The nodes that the bootstrap was waiting for are gone.
            (None, _) => self.create(self.propose(&survey).await?).await?,
        }
        Ok(self.wait_for_growth(survey.statuses().filter(|(_, status)| status.is_writable).count()).await)
    }

    /// Makes all active nodes adopt this node's ledger, after recovering it if `recover` is set.
    pub(super) async fn impose(&self, ledger: LedgerId, recover: bool) -> Result<(), Problem> {
        if self.local.replica().await.is_none_or(|replica| replica.lineage.id != ledger) {
            return Err(Problem::of(
                ErrorCode::LedgerChanged,
                "another recovery is in progress: see `dml cluster`",
            ));
        }
        if recover {
            self.local.recover().await?;
        }
        let survey = self.survey().await;
        let snapshot = self.local.running().await.machine.read().clone();
        let nodes: Vec<NodeId> =
            survey.statuses().filter(|(_, status)| status.is_writable).map(|(node, _)| node).collect();
        // Each node replaces its log with the snapshot atomically, so the state is never on fewer disks than before.
        self.invite(nodes, &snapshot, true).await.into_iter().next().map_or(Ok(()), Err)
    }

    /// Waits until the ledger works and has as many voters as `nodes` allow, and returns its state.
    async fn wait_for_growth(&self, nodes: usize) -> LedgerView {
        let deadline = Instant::now() + GROWTH_TIMEOUT;
        loop {
            let view = self.view().await;
            let voters = view.members.iter().filter(|member| member.is_voter).count();
            let is_grown = view.state == LedgerState::Ready && voters >= nodes.min(MAX_VOTERS);
            if is_grown || Instant::now() > deadline {
                return view;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
