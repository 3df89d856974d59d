//! A minimal runtime for [`Node`]: three db nodes exchange messages over channels. A dataset is written, its owner stops,
//! and the other two still serve it. One loop drives all nodes with a virtual clock, so every run is the same.
//!
//! `cargo run -p dml-core --example three_nodes`
#![allow(clippy::print_stdout, reason = "the example prints its results")]

use std::{
    collections::BTreeMap,
    sync::mpsc::{self, Receiver, Sender},
    time::Duration,
};

use dml_core::{
    Body, Chunk, Dataset, Digest, Member, Node, NodeId, RecordKind,
    node::{Authority, Effect, Event, Request, Response, Settings, Ticket},
};

const CONTENT: &[u8] = b"a blob, which the nodes never interpret";
const STEP: Duration = Duration::from_millis(10);

fn main() {
    let ids = [1, 2, 3].map(NodeId::new);
    let mut cluster = Cluster::start(&ids);

    // Any node accepts a write. It responds once three replicas are durable.
    let chunk = Chunk { digest: Digest::of(CONTENT), rows: 1, bytes: CONTENT.len() as u64 };
    let blobs = Blobs::from([(chunk.digest, CONTENT.to_vec())]);
    let body = Body::Dataset(Dataset { rows: 1, columns: Vec::new(), chunks: vec![chunk] });
    let created = cluster.request(ids[2], Request::create(body, Some("report".into())), blobs);
    let Response::Created { id, replicas: 3, .. } = created else { panic!("not replicated: {created:?}") };
    println!("{} is written through {}", id.short(), ids[2]);

    // The owner is the active holder with the lowest address, so all nodes agree on it without an election.
    cluster.run_for(Duration::from_secs(1));
    assert_eq!(cluster.owner(ids[2], id), Some(ids[0]));
    cluster.stop(ids[0]);
    println!("its owner {} stops", ids[0]);

    for survivor in [ids[1], ids[2]] {
        assert_eq!(cluster.read(survivor, "report"), CONTENT);
        assert_eq!(cluster.owner(survivor, id), Some(ids[1]));
        println!("{survivor} still serves it, and names {} as the owner", ids[1]);
    }
}

type Blobs = BTreeMap<Digest, Vec<u8>>;

/// An event, with the blobs that its receiver must store first.
type Delivery = (Event, Blobs);

/// The channels to all nodes, and the responses that clients have not collected yet.
#[derive(Default)]
struct Network {
    inboxes: BTreeMap<NodeId, Sender<Delivery>>,
    responses: BTreeMap<Ticket, Response>,
}

impl Network {
    /// Sends an event to a node. It is lost if the node has stopped.
    fn send(&self, to: NodeId, event: Event, blobs: Blobs) {
        if let Some(inbox) = self.inboxes.get(&to) {
            inbox.send((event, blobs)).expect("a running node keeps its receiver");
        }
    }
}

/// A node and its runtime, which performs the node's effects.
struct Host {
    id: NodeId,
    node: Node,
    inbox: Receiver<Delivery>,
    blobs: Blobs,
}

impl Host {
    /// Handles the events that have arrived, and the timer if it is due.
    fn poll(&mut self, now: Duration, network: &mut Network) {
        if self.node.deadline(now).is_some_and(|deadline| deadline <= now) {
            network.send(self.id, Event::Tick, Blobs::new());
        }
        while let Ok((event, blobs)) = self.inbox.try_recv() {
            self.blobs.extend(blobs);
            for effect in self.node.handle(now, event) {
                self.perform(effect, network);
            }
        }
    }

    fn perform(&mut self, effect: Effect, network: &mut Network) {
        match effect {
            // A node that may restart must first write the records to disk, and pass them to `Node::new` later.
            Effect::Persist { write, .. } => network.send(self.id, Event::Persisted(write), Blobs::new()),
            // The member list, too, is only needed after a restart.
            Effect::Remember(_) => {}
            Effect::Send { to, letter } => {
                let blobs = letter.blobs().into_iter().map(|digest| (digest, self.blobs[&digest].clone()));
                network.send(to, Event::Letter(letter), blobs.collect());
            }
            Effect::Reply(ticket, response) => {
                network.responses.insert(ticket, response);
            }
            Effect::Discard(digests) => self.blobs.retain(|digest, _| !digests.contains(digest)),
        }
    }
}

/// The running nodes and their clock. It stands in for a failure detector such as [`dml_core::swim`], and for a client.
#[derive(Default)]
struct Cluster {
    hosts: BTreeMap<NodeId, Host>,
    network: Network,
    now: Duration,
    last_ticket: Ticket,
}

impl Cluster {
    fn start(ids: &[NodeId]) -> Self {
        let member = |id: NodeId| {
            let address = ([10, 0, 0, id.number() as u8], 7301).into();
            Member { id, address, generation: 1 }
        };
        let mut cluster = Self::default();
        for &id in ids {
            let (sender, inbox) = mpsc::channel();
            let node = Node::new(Settings::default(), member(id), []);
            cluster.hosts.insert(id, Host { id, node, inbox, blobs: Blobs::new() });
            cluster.network.inboxes.insert(id, sender);
            for &peer in ids.iter().filter(|peer| **peer != id) {
                cluster.network.send(id, Event::Active(member(peer)), Blobs::new());
            }
        }
        cluster.run_for(Duration::from_secs(1));
        cluster
    }

    /// Drops a node with all its data, and tells the others.
    fn stop(&mut self, id: NodeId) {
        self.hosts.remove(&id);
        self.network.inboxes.remove(&id);
        for &survivor in self.hosts.keys() {
            self.network.send(survivor, Event::Inactive(id), Blobs::new());
        }
    }

    fn run_for(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            self.now += STEP;
            for host in self.hosts.values_mut() {
                host.poll(self.now, &mut self.network);
            }
        }
    }

    /// Sends a request to a node, and runs the cluster until the response arrives.
    fn request(&mut self, node: NodeId, request: Request, blobs: Blobs) -> Response {
        self.last_ticket += 1;
        let ticket = self.last_ticket;
        let time_ms = self.now.as_millis() as u64;
        self.network.send(
            node,
            Event::Request { ticket, request, authority: Authority::Cluster, time_ms },
            blobs,
        );
        let deadline = self.now + Duration::from_secs(60);
        while self.now < deadline {
            self.run_for(STEP);
            if let Some(response) = self.network.responses.remove(&ticket) {
                return response;
            }
        }
        panic!("{node} did not respond");
    }

    /// Returns the owner of a resource according to `node`.
    fn owner(&mut self, node: NodeId, id: Digest) -> Option<NodeId> {
        let response = self.request(node, Request::Route { id }, Blobs::new());
        let Response::Route(route) = response else { panic!("no route: {response:?}") };
        route.owner
    }

    /// Resolves a dataset's name and gets its record through `node`. Returns that node's replica of the first chunk.
    fn read(&mut self, node: NodeId, name: &str) -> Vec<u8> {
        let find = Request::Find { kind: RecordKind::Dataset, text: name.into() };
        let response = self.request(node, find, Blobs::new());
        let Response::Found(id) = response else { panic!("not found: {response:?}") };
        let response = self.request(node, Request::Watch { id, seen: 0, wait_ms: 0 }, Blobs::new());
        let Response::Family { entries, .. } = response else { panic!("no record: {response:?}") };
        let dataset = entries[0].record.dataset().expect("the record is a dataset");
        self.hosts[&node].blobs[&dataset.chunks[0].digest].clone()
    }
}
