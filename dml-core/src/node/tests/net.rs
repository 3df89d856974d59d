//! A test cluster with instant message delivery.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};

use super::*;

/// A set of nodes, and the messages in flight between them.
pub(super) struct TestCluster {
    pub(super) nodes: BTreeMap<u8, Node>,
    pub(super) now: Duration,
    pub(super) in_flight: VecDeque<(NodeId, Envelope)>,
    pub(super) replies: BTreeMap<Ticket, Response>,
    pub(super) tickets: Ticket,
    /// The nodes on the other side of the partition.
    pub(super) partitioned: BTreeSet<u8>,
    /// Selects the messages that are lost.
    pub(super) loses: fn(&Envelope) -> bool,
    /// The names that each node has persisted.
    pub(super) saved_names: BTreeMap<u8, Vec<NameDigests>>,
}

pub(super) fn member(n: u8, generation: u32) -> Member {
    let address = core::net::SocketAddr::from(([10, 0, 0, n], 7301));
    Member { id: NodeId::new(u64::from(n)), address, generation }
}

impl TestCluster {
    pub(super) fn new(count: u8) -> Self {
        Self::with(Settings { bury_after: 30 * SECOND, ..Settings::default() }, count)
    }

    pub(super) fn with(settings: Settings, count: u8) -> Self {
        let node = |n| (n, Node::new(settings.clone(), member(n, 1), []));
        let nodes = (1..=count).map(node).collect();
        let mut net = Self {
            nodes,
            now: SECOND,
            in_flight: VecDeque::new(),
            replies: BTreeMap::new(),
            tickets: 0,
            partitioned: BTreeSet::new(),
            loses: |_| false,
            saved_names: BTreeMap::new(),
        };
        net.update_membership();
        net
    }

    pub(super) fn update_membership(&mut self) {
        let all: Vec<u8> = self.nodes.keys().copied().collect();
        for a in &all {
            for b in all.iter().filter(|b| *b != a) {
                let event = match self.partitioned.contains(a) == self.partitioned.contains(b) {
                    true => Event::Active(self.nodes[b].me),
                    false => Event::Inactive(NodeId::new(u64::from(*b))),
                };
                self.handle(*a, event);
            }
        }
        self.deliver_all();
    }

    pub(super) fn partition(&mut self, cut: &[u8]) {
        self.partitioned = cut.iter().copied().collect();
        self.update_membership();
    }

    pub(super) fn kill(&mut self, n: u8) {
        self.nodes.remove(&n);
        let all: Vec<u8> = self.nodes.keys().copied().collect();
        all.into_iter().for_each(|other| self.handle(other, Event::Inactive(NodeId::new(u64::from(n)))));
        self.deliver_all();
    }

    pub(super) fn handle(&mut self, n: u8, event: Event) {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            let node = self.nodes.get_mut(&n).expect("the entry exists");
            node.ingest(self.now, event);
            for effect in node.act() {
                match effect {
                    Effect::Persist { write, .. } => events.push_back(Event::Persisted(write)),
                    Effect::Reply(ticket, response) => drop(self.replies.insert(ticket, response)),
                    Effect::Send { to, letter } => self.in_flight.push_back((to, letter)),
                    Effect::Remember(remembered) => drop(self.saved_names.insert(n, remembered.names)),
                    Effect::Discard(_) => {}
                }
            }
        }
    }

    /// Delivers messages until none are left.
    pub(super) fn deliver_all(&mut self) {
        for _ in 0..100_000 {
            let Some((to, letter)) = self.in_flight.pop_front() else { return };
            let from = letter.from.number() as u8;
            let to = to.number() as u8;
            if self.nodes.contains_key(&to)
                && !(self.loses)(&letter)
                && self.partitioned.contains(&from) == self.partitioned.contains(&to)
            {
                self.handle(to, Event::Letter(letter));
            }
        }
        panic!("message delivery does not terminate");
    }

    pub(super) fn advance(&mut self, seconds: u32) {
        for _ in 0..seconds * 4 {
            self.now += SECOND / 4;
            for n in self.nodes.keys().copied().collect::<Vec<_>>() {
                self.handle(n, Event::Tick);
            }
            self.deliver_all();
        }
    }

    pub(super) fn send(&mut self, n: u8, request: Request) -> Ticket {
        self.send_as(n, Authority::Cluster, request)
    }

    pub(super) fn send_as(&mut self, n: u8, authority: Authority, request: Request) -> Ticket {
        self.tickets += 1;
        let ticket = self.tickets;
        let event = Event::Request { ticket, request, authority, time_ms: self.now.as_millis() as u64 };
        self.handle(n, event);
        self.deliver_all();
        ticket
    }

    pub(super) fn request(&mut self, n: u8, request: Request) -> Response {
        let ticket = self.send(n, request);
        self.replies.remove(&ticket).expect("the response is immediate")
    }

    pub(super) fn create(&mut self, n: u8, body: Body) -> (Digest, u32) {
        let response = self.request(n, Request::create(body, Some("x".into())));
        let Response::Created { id, replicas, .. } = response else { panic!("not created: {response:?}") };
        (id, replicas)
    }

    /// Runs work units through these nodes in rotation until none are left. Returns the number run.
    pub(super) fn run_workers(&mut self, at: &[u8]) -> u32 {
        let mut units = 0;
        loop {
            let mut idle = true;
            for n in at {
                let worker = alloc::format!("w{n}");
                if let Response::Work(work) = self.request(*n, claim(&worker, 1, 0))
                    && let Some(assignment) = work.first()
                {
                    assert_eq!(self.request(*n, success_report(assignment.lease)), Response::Done);
                    units += 1;
                    idle = false;
                }
            }
            if idle {
                return units;
            }
        }
    }

    pub(super) fn holders(&self, id: Digest) -> Vec<u8> {
        self.nodes.iter().filter(|(_, node)| node.record(&id).is_some()).map(|(n, _)| *n).collect()
    }

    pub(super) fn owners(&self, id: Digest) -> Vec<u8> {
        self.nodes.iter().filter(|(_, node)| node.owned.contains(&id)).map(|(n, _)| *n).collect()
    }

    /// Asserts that every record has enough replicas and that they are equal.
    pub(super) fn assert_converged(&self, factor: usize) {
        let mut all: BTreeMap<Digest, Vec<&Record>> = BTreeMap::new();
        for node in self.nodes.values() {
            for id in node.catalog.ids() {
                all.entry(id).or_default().push(node.record(&id).expect("the node has the record"));
            }
        }
        for (id, replicas) in all {
            assert!(replicas.len() >= factor.min(self.nodes.len()), "{id:?} is on {} nodes", replicas.len());
            assert!(
                replicas.iter().all(|copy| *copy == replicas[0]),
                "replicas of {id:?} differ: {replicas:?}"
            );
        }
    }
}
