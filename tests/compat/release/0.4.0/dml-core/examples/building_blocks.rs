//! `dml-core` on its own: a routing table, a replication planner, leases and mergeable state. None of them
//! performs I/O or reads a clock, so they fit any runtime and transport, and a test can drive them step by step.
//!
//! `cargo run -p dml-core --example building_blocks`
#![allow(clippy::print_stdout, reason = "the example prints its results")]

use std::time::Duration;

use dml_core::{
    Digest, Member, Merge, NodeId, Progress,
    lease::{Leases, Slot, WorkUnit},
    replication::{self, Candidate},
    routing::{LocalRow, ReplicaState, RoutingTable, RowChange},
};

const REPLICATION_FACTOR: u32 = 3;

fn main() {
    let members: Vec<Member> = (1..=5).map(member).collect();
    let item = Digest::of(b"report.pdf");

    // Routing table: each node writes only its own row, so rows from different nodes never conflict.
    let mut routing = RoutingTable::default();
    announce(&mut routing, members[0].id, item);
    println!("{} is uploaded to {}", item.short(), members[0].id);

    // Replication planner: a pure function of the routing table and the live members. Every node with the same view
    // computes the same owner and the same targets, so there is no election.
    repair(&mut routing, &members, item);
    let survivors = &members[1..];
    println!("{} fails", members[0].id);
    repair(&mut routing, survivors, item);
    assert_eq!(holders(&routing, survivors, item).len(), REPLICATION_FACTOR as usize);

    leases(item);
    merge();
}

fn member(number: u8) -> Member {
    Member { id: NodeId::new(number.into()), address: ([10, 0, 0, number], 7301).into(), generation: 1 }
}

/// Records that `node` holds `item`, and applies that change to the local view as if it had arrived in a message.
fn announce(routing: &mut RoutingTable, node: NodeId, item: Digest) {
    let mut row = LocalRow::new(1);
    row.set(item, ReplicaState::Alive);
    let (since, changes, version): (_, Vec<RowChange>, _) = row.changes_since(routing.version(node), 100);
    routing.apply(node, since, &changes, version);
}

/// Returns the live members that hold `item`.
fn holders<'a>(routing: &RoutingTable, live: &'a [Member], item: Digest) -> Vec<&'a Member> {
    live.iter()
        .filter(|member| routing.replica_state(member.id, &item) == Some(ReplicaState::Alive))
        .collect()
}

/// Creates the missing replicas of `item` on the least loaded live members.
fn repair(routing: &mut RoutingTable, live: &[Member], item: Digest) {
    let holders = holders(routing, live, item);
    let disk_is_full = false;
    let owner = replication::owner(holders.iter().map(|member| (*member, disk_is_full)));
    let owner = owner.expect("a replica survives");

    let others = live.iter().filter(|member| !holders.contains(member));
    let candidates: Vec<Candidate> = others
        .map(|member| Candidate {
            id: member.id,
            place: member.owner_rank(),
            load: routing.load(member.id),
            avoided: false,
        })
        .collect();
    for target in replication::place_replicas(item, holders.len(), REPLICATION_FACTOR, &candidates) {
        println!("  owner {owner} replicates it to {target}");
        announce(routing, target, item);
    }
}

/// Demonstrates leases: a work unit whose worker stops renewing becomes available again. The caller supplies the time.
fn leases(job: Digest) {
    let seconds = Duration::from_secs;
    let mut leases = Leases::new(seconds(20), 0);
    let slot = Slot { job, round: 0, piece: WorkUnit::Unit(0) };

    let first = leases.grant(seconds(0), slot, job, "worker-a");
    assert!(leases.renew(seconds(10), &first));
    assert!(leases.expire(seconds(29)).is_empty());
    assert_eq!(leases.expire(seconds(30)), [slot]);

    let second = leases.grant(seconds(30), slot, job, "worker-b");
    assert!(!leases.renew(seconds(31), &first), "an expired lease cannot be renewed");
    let holder = leases.holder(&second).expect("the lease was just granted");
    println!("worker-a's lease expires at 30 s, and {holder} takes over");
}

/// Demonstrates merging: the two sides of a network partition finish different work units, and converge in either
/// order.
fn merge() {
    let finished = |unit: u32| Progress {
        round: 0,
        state: None,
        units: [(unit, Digest::of(&unit.to_le_bytes()))].into(),
    };
    let mut east = finished(0);
    let mut west = finished(1);

    east.merge(finished(1));
    west.merge(finished(0));
    assert_eq!(east, west);
    assert!(!east.merge(west), "merging the same state again changes nothing");
    println!("after the partition heals, both sides have units {:?}", east.units.keys());
}
