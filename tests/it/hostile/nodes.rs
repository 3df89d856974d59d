//! Malicious input on a db node's internal routes. An outsider sends malformed messages and blobs under wrong
//! digests. A lying peer sends well-formed requests and messages with an absurd number, address or list.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc, time::Duration};

use dml::{
    Client, Db, Digest, Peer, Registry, Worker,
    compute::Engine,
    core::{
        Member, NodeId,
        node::{Envelope, NodeStatus, Request, Settings},
        swim::{self, Swim},
    },
    net::{
        db::{self, Network},
        discovery::{Discover, StaticAddresses},
        link::Link,
        transport::peer::InProcess,
        worker::Options,
    },
    store::MemoryStore,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{Case, Target, serve_with_short_timeouts};
use crate::common::{penguins, upload};

const ZERO_DIGEST: &str = "0000000000000000000000000000000000000000000000000000000000000000";

pub(super) fn cases() -> Vec<Case> {
    let mut cases = Vec::new();
    let refused = [400, 404, 405, 413, 415, 422];
    for body in bodies() {
        let packed = [&(body.len() as u32).to_le_bytes(), body.as_slice()].concat();
        cases.push(
            Case::request("POST /v1/letters", "application/vnd.dml.letters", &packed, &refused).at_db(),
        );
        // The same without the length prefix.
        cases.push(Case::request("POST /v1/letters", "application/vnd.dml.letters", &body, &refused).at_db());
        cases.push(Case::json("POST /v1/ask", &body, &refused).at_db());
        for body in [&packed, &body] {
            let line = format!("POST /v1/allgather/{ZERO_DIGEST}");
            cases.push(Case::request(&line, "application/octet-stream", body, &refused).at_db());
        }
        // An empty batch is valid and gets an empty response.
        cases.push(Case::json("POST /v1/asks", &body, &[200, 400, 422]).at_db());
    }
    for (job, round, units, name_length, status) in [
        (ZERO_DIGEST, u32::MAX, 2, 1, 200),
        (ZERO_DIGEST, 0, u32::MAX, 1, 400),
        (ZERO_DIGEST, 0, 2, 1_000, 400),
        (ZERO_DIGEST, 0, 2, 1_000_000, 400),
        ("..", 0, 2, 1, 400),
        ("x", 0, 2, 1, 400),
    ] {
        let header = json!({
            "member": "m".repeat(name_length), "round": round, "from": ZERO_DIGEST, "units": units, "first": u32::MAX,
            "has": [u32::MAX], "took_us": u64::MAX, "ends": true, "apart": false,
        });
        let head = serde_json::to_vec(&(header, [(1, 3)])).expect("plain values serialize");
        let body = [&(head.len() as u32).to_le_bytes(), head.as_slice(), b"abc"].concat();
        let line = format!("POST /v1/allgather/{job}");
        cases.push(Case::request(&line, "application/octet-stream", &body, &[status]).at_db());
    }
    for name in
        [ZERO_DIGEST, "x", "..", "%2e%2e%2fmeta", "%00", &"f".repeat(63), &"g".repeat(64), &"0".repeat(65)]
    {
        let line = format!("PUT /v1/blobs/{name}");
        // The content does not match the digest.
        cases.push(Case::request(&line, "application/octet-stream", "wrong", &[400, 404]).at_db());
        cases.push(Case::get(&format!("/v1/blobs/{name}"), &[400, 404]).at_db());
    }
    for path in ["/v1/datasets", "/v1/tokens", "/", "/v1/ask", "/v1/letters", "/v1/../v1/nodes"] {
        cases.push(Case::get(path, &[404, 405]).at_db());
    }
    cases
}

/// Returns bodies that are neither valid messages nor valid requests.
fn bodies() -> Vec<Vec<u8>> {
    let mut bodies = vec![
        Vec::new(),
        vec![0; 64],
        vec![0xff; 64],
        (0..=255).collect(),
        // MessagePack: an array, a map and a string that claim a length of four billion, and deeply nested
        // arrays.
        vec![0xdd, 0xff, 0xff, 0xff, 0xff],
        vec![0xdf, 0xff, 0xff, 0xff, 0xff],
        vec![0xdb, 0xff, 0xff, 0xff, 0xff, b'a'],
        vec![0x91; 100_000],
        vec![0xc1],
        b"[[[[[[[[".to_vec(),
        "[".repeat(100_000).into_bytes(),
        b"{\"a\":".repeat(10_000),
        b"null".to_vec(),
        b"\"\"".to_vec(),
        b"1e999".to_vec(),
    ];
    let mut state = 1u64;
    for length in [1, 7, 64, 1000] {
        let noise = (0..length).map(|_| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 56) as u8
        });
        bodies.push(noise.collect());
    }
    bodies
}

fn at(n: u8) -> SocketAddr {
    ([10, 0, 0, n], 7301).into()
}

/// Starts a db node. Node 1 discovers 10,000 nonexistent peers, as if DNS were spoofed. Node 2 discovers node
/// 1.
fn node(n: u8, transport: &InProcess) -> Db {
    let dials = transport.clone();
    let crowd = (0..10_000u16).map(|n| ([10, 66, (n >> 8) as u8, n as u8], 7301).into());
    let found = if n == 1 { crowd.collect() } else { vec![at(1)] };
    let sources: Vec<Box<dyn Discover>> = vec![Box::new(StaticAddresses(found))];
    let settings = Settings { max_wait: Duration::from_millis(10), ..Settings::default() };
    let network = Some(Network::new(move || dials.dial(), at(n), sources));
    let options = db::Options { settings, network, ..Default::default() };
    let db = Db::start(Arc::new(MemoryStore::default()), options).expect("the in-memory store cannot fail");
    transport.insert(at(n), db.router());
    db
}

/// Returns the peers that a node considers active.
fn active(db: &Db) -> Vec<Member> {
    let there = db.neighbors().into_iter().filter(|node| node.health.is_active());
    there.map(|node| node.member).collect()
}

/// Waits until each of two nodes sees only the other.
async fn wait_for_pair(one: &Db, two: &Db) -> [Member; 2] {
    // A node that other tests starve of CPU takes up to nine times as long to declare a peer dead.
    for _ in 0..9 * 600 {
        if let ([two], [one]) = (active(one).as_slice(), active(two).as_slice()) {
            return [*one, *two];
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("they see {:?} and {:?}", active(one), active(two));
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_survive_a_lying_peer() {
    let transport = InProcess::default();
    let one = node(1, &transport);
    let two = node(2, &transport);
    let [me, them] = wait_for_pair(&one, &two).await;
    let worker = Worker::new(
        Link::new([Peer::router(one.router())]),
        Engine::new(Registry::default()),
        Options::default(),
    );
    let client = Client::new([Peer::router(worker.router())]);
    let table = upload(&client, "penguins", penguins()).await;
    let target = Target {
        client,
        worker: serve_with_short_timeouts(worker.router()).await,
        db: serve_with_short_timeouts(one.router()).await,
    };

    let mut cases = requests();
    cases.extend(peer_messages(me, them, table.id));
    cases.extend((1..8).map(|n| gossip(me, n)));
    let right = format!("PUT /v1/blobs/{}", Digest::of(b"right"));
    for (bytes, status) in [("right", 204), ("wrong", 400)] {
        cases.push(Case::request(&right, "application/octet-stream", bytes, &[status]).at_db());
    }
    cases.push(Case::get(&right[4..], &[200]).at_db());
    target.assert_survives(&cases).await;

    // The nodes still see each other, and writes reach both.
    wait_for_pair(&one, &two).await;
    let written = upload(&target.client, "more", penguins()).await;
    assert_eq!(written.replicas, Some(2));
    let kept = target.client.rows("penguins", 0, 400).await.expect("a peer's claims cannot delete a dataset");
    assert_eq!(kept.rows.len() as u64, table.rows);
}

/// Returns the golden wire samples of one type.
fn wire(kind: &str) -> Vec<Value> {
    let lines = include_str!("../../../dml-core/src/node/tests/wire.ndjson").lines();
    let lines = lines.map(|line| serde_json::from_str::<Value>(line).expect("the samples are valid JSON"));
    let found: Vec<Value> = lines.filter_map(|line| line.get(kind).cloned()).collect();
    assert!(found.len() > 10, "{} lines of {kind}", found.len());
    found
}

/// Returns `good` and variants of it with one absurd field each: the largest number of its type, an address
/// that no peer can have, or a very long list. All of them deserialize as `T`.
fn absurd<T: DeserializeOwned>(good: &Value, own: SocketAddr) -> Vec<Value> {
    let reads = |value: &Value| T::deserialize(value).is_ok();
    assert!(reads(good), "{good}");
    let mut all = vec![good.clone()];
    for pointer in pointers(good) {
        let with = |new: Value| {
            let mut value = good.clone();
            *value.pointer_mut(&pointer).expect("the pointer is valid") = new;
            value
        };
        match good.pointer(&pointer).expect("the pointer is valid") {
            Value::Number(_) => {
                let numbers = [u64::MAX, i64::MAX as u64, u32::MAX.into(), i32::MAX as u64, u8::MAX.into()];
                all.extend(numbers.into_iter().map(|number| with(number.into())).find(reads));
            }
            Value::String(text) if text.parse::<SocketAddr>().is_ok() => {
                let own = own.to_string();
                let nowhere =
                    [own.as_str(), "169.254.0.1:7301", "[fe80::1]:7301", "0.0.0.0:0", "224.0.0.1:7301"];
                all.extend(nowhere.map(|address| with(address.into())));
            }
            Value::Array(list) if !list.is_empty() => {
                all.extend(Some(with(list.iter().cycle().take(10_000).cloned().collect())).filter(reads));
            }
            _ => {}
        }
    }
    all
}

/// Returns the JSON pointers of all nested values.
fn pointers(value: &Value) -> Vec<String> {
    let children: Vec<(String, &Value)> = match value {
        Value::Object(fields) => fields.iter().map(|(name, value)| (name.clone(), value)).collect(),
        Value::Array(list) => list.iter().enumerate().map(|(n, value)| (n.to_string(), value)).collect(),
        _ => Vec::new(),
    };
    let within = |(name, value): (String, &Value)| {
        let inner =
            pointers(value).into_iter().map(|pointer| format!("/{name}{pointer}")).collect::<Vec<_>>();
        [vec![format!("/{name}")], inner].concat()
    };
    children.into_iter().flat_map(within).collect()
}

/// Returns absurd worker requests. Each must succeed or report that it refers to something unavailable.
fn requests() -> Vec<Case> {
    let all = wire("request").iter().flat_map(|good| absurd::<Request>(good, at(1))).collect::<Vec<_>>();
    let calls = all.iter().map(|request| json!({ "authority": "cluster", "request": request }));
    let cases = calls.map(|call| Case::json("POST /v1/ask", call.to_string(), &[200, 409, 503]).at_db());
    cases.collect()
}

/// Returns a lying peer's response to a join, which lists 1,000 nonexistent members.
fn gossip(me: Member, number: u8) -> Case {
    let member = |n: u16| {
        let [high, low] = n.to_be_bytes();
        let address = ([10, 99 + number, high, low], 7301).into();
        Member { id: NodeId::new(u64::from(number) << 32 | u64::from(n)), address, generation: 1 }
    };
    let joins = |who: Member, to: Member| {
        let mut node = Swim::new(who, swim::Settings::default(), 1, []);
        node.handle(Duration::ZERO, swim::Event::Greeted(to))
    };
    let liar = member(0);
    let mut swim = Swim::new(liar, swim::Settings::default(), 1, []);
    let mut member_list = None;
    for effect in (1..=1000).map(member).chain([me]).flat_map(|who| joins(who, liar)) {
        let swim::Effect::Send { datagram, .. } = effect else { continue };
        for response in swim.handle(Duration::ZERO, swim::Event::Datagram(datagram)) {
            member_list = match response {
                swim::Effect::Send { to, datagram } if to.id == me.id => Some(datagram),
                _ => member_list,
            };
        }
    }
    let datagram = member_list.expect("a joining node receives the member list");
    assert!(datagram.len() > 8_000, "{} bytes", datagram.len());
    let mut case = Case::request("POST /v1/swim", "application/octet-stream", datagram, &[204]).at_db();
    case.name = format!("gossip of {liar:?}");
    case
}

/// Returns absurd peer messages, which are accepted if they can be decoded. The peer also claims to hold
/// `table` and 10,000 other datasets, and then that all of them were deleted.
fn peer_messages(me: Member, them: Member, table: Digest) -> Vec<Case> {
    let mut messages: Vec<Value> = wire("message");
    let others = (0..10_000u32).map(|n| Digest::of(&n.to_le_bytes()));
    let everything: BTreeSet<Digest> = others.chain([table]).collect();
    for (change, held) in [(u64::MAX - 1, "alive"), (u64::MAX, "dead")] {
        let version = json!({ "generation": u32::MAX, "change": change });
        let changes: Vec<Value> =
            everything.iter().map(|datum| json!({ "datum": datum, "held": held })).collect();
        let row = json!({ "version": version, "since": null, "changes": changes, "names": [], "removable": [],
                          "status": NodeStatus::default() });
        messages.push(json!({ "row": row }));
    }
    let envelope = |message: Value| {
        json!({ "v": 1, "from": them.id, "generation": them.generation, "to": me.id, "life": me.generation,
                "floor": 0, "message": message })
    };
    let all = messages.iter().flat_map(|message| {
        let absurd = absurd::<dml::core::node::Message>(message, me.address);
        absurd.into_iter().map(envelope).collect::<Vec<_>>()
    });
    let case = |envelope: Value| {
        let read: Envelope = serde_json::from_value(envelope.clone()).expect("the message deserializes");
        let packed = rmp_serde::to_vec_named(&read).expect("serializing to memory cannot fail");
        let packed = [&(packed.len() as u32).to_le_bytes(), packed.as_slice()].concat();
        let mut case =
            Case::request("POST /v1/letters", "application/vnd.dml.letters", packed, &[204]).at_db();
        case.name = envelope.to_string().chars().take(400).collect();
        case
    };
    all.map(case).collect()
}
