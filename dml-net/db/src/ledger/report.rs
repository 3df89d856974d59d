//! The ledger's state for `dml cluster`, the console and the metrics.

use dml_net_protocol::view::{LedgerMember, LedgerState, LedgerSummary, LedgerView};
use dml_net_transport::telemetry::metrics::MetricsPage;

use super::context::Context;

impl Context {
    /// Surveys the active nodes and describes their ledger.
    pub(super) async fn view(&self) -> LedgerView {
        let survey = self.survey().await;
        let mut view = LedgerView::new(self.options.quota);
        let ledgers = survey.ledgers();
        let own =
            self.local.replica().await.map(|replica| replica.lineage.id).filter(|own| ledgers.contains(own));
        let Some((_, replica)) = survey.most_recent(own) else { return view };
        let ledger = replica.lineage.id;
        let status_of = |id, host| {
            let status = survey.0.get(&host)?.as_ref().ok().filter(|status| status.identity.replica == id)?;
            status.replica.as_ref()
        };
        let hosts = || replica.members.hosts.iter().map(|(id, host)| (*id, *host, status_of(*id, *host)));
        let leaders = hosts()
            .filter_map(|(id, host, status)| Some((host, status.filter(|own| own.leader == Some(id))?)));
        let leader = leaders.max_by_key(|(_, status)| status.term).filter(|_| survey.has_majority(replica));
        let current = leader.map_or(replica, |(_, status)| status);
        view.state = match leader {
            _ if ledgers.len() > 1 => LedgerState::Conflict,
            Some(_) => LedgerState::Ready,
            None => LedgerState::NoQuorum,
        };
        view.id = Some(ledger.to_string());
        view.leader = leader.map(|(host, _)| host.to_string());
        view.term = current.term;
        view.index = current.applied;
        view.names = current.names;
        view.bytes = current.bytes;
        view.quota = current.quota;
        view.level = Some(current.level);
        for (id, host, status) in hosts() {
            let index = status.map(|status| status.applied);
            view.members.push(LedgerMember {
                node: host.to_string(),
                is_voter: replica.members.is_voter(id),
                index,
            });
        }
        view.members.sort_by(|a, b| a.node.cmp(&b.node));
        for other in ledgers.into_iter().filter(|other| *other != ledger) {
            let Some((_, status)) = survey.most_recent(Some(other)) else { continue };
            let nodes = survey.replicas().filter(|(_, replica)| replica.lineage.id == other);
            let nodes = nodes.map(|(node, _)| node.to_string()).collect();
            view.conflicts.push(LedgerSummary {
                id: other.to_string(),
                index: status.applied,
                names: status.names,
                nodes,
            });
        }
        view
    }

    /// Adds this node's own view, without asking the others.
    pub(super) async fn add_metrics(&self, page: &mut MetricsPage) {
        page.gauge(
            "dml_ledger_quota_bytes",
            "Limit on the memory of the ledger's names and versions",
            self.options.quota,
        );
        let Some(replica) = self.local.replica().await else { return };
        let status = replica.status(self.options.quota);
        let has_quorum = status.leader.is_some() && replica.has_majority_on(&self.peers.active());
        let voters = status.members.hosts.keys().filter(|id| status.members.is_voter(**id)).count() as u64;
        let learners = status.members.hosts.len() as u64 - voters;
        let is_in_conflict = self.findings().conflict.is_some();
        page.gauge(
            "dml_ledger_quorum",
            "1 if a leader is known and a majority of the voters is active",
            has_quorum.into(),
        );
        page.gauge(
            "dml_ledger_leader",
            "1 if this node is the ledger's leader",
            (status.leader == Some(replica.id)).into(),
        );
        page.gauge(
            "dml_ledger_conflict",
            "1 if this node leads the ledger and has met another",
            is_in_conflict.into(),
        );
        page.gauge("dml_ledger_term", "The Raft term, which each election increments", status.term);
        page.gauge(
            "dml_ledger_applied_index",
            "Index of the last log entry that this node has applied",
            status.applied,
        );
        page.gauge(
            "dml_ledger_snapshot_index",
            "Index up to which this node's log is compacted",
            replica.disk.snapshot_index(),
        );
        page.gauges(
            "dml_ledger_members",
            "The ledger's replicas, by role",
            [([("role", "voter")], voters), ([("role", "learner")], learners)],
        );
        page.gauge("dml_ledger_names", "Names of files and registered models", status.names);
        page.gauge("dml_ledger_bytes", "Estimated memory of the ledger's names and versions", status.bytes);
    }
}
