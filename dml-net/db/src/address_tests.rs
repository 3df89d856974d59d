//! Tests of db nodes whose addresses change or go to other nodes.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use dml_core::{
    Body, Dataset, Digest, NodeId,
    ledger::{Actor, Command, ContentRef, Ledger, LedgerId, Operation},
    node::{Request, Response},
};
use dml_net_protocol::{
    ledger::WRITE,
    view::{LedgerState, NodeView, Page},
};
use dml_net_transport::{
    discovery::StaticAddresses,
    peer::{InProcess, Peer},
    rpc::{JSON, RpcRequest, call},
};
use dml_store::{MemoryStore, Store};
use tokio::time::sleep;

use crate::{Db, DbError, Network, Options, Settings};

const TOMBSTONE_LIFETIME: Duration = Duration::from_secs(20);
const TIMEOUT: Duration = Duration::from_secs(30);

fn at(host: u8) -> SocketAddr {
    ([127, 0, 0, host], 7301).into()
}

struct Office {
    routers: InProcess,
    is_shared: bool,
}

impl Office {
    fn new(is_shared: bool) -> Self {
        Self { routers: InProcess::default(), is_shared }
    }

    fn try_start(&self, store: Arc<dyn Store>, host: u8, seed: u8) -> Result<Db, DbError> {
        let routers = self.routers.clone();
        let seeds = Box::new(StaticAddresses(vec![at(seed)]));
        let network =
            Network { thread: false, ..Network::new(move || routers.dial(), at(host), vec![seeds]) };
        let settings = Settings { bury_after: TOMBSTONE_LIFETIME, ..Settings::default() };
        Db::start(store, Options { settings, network: Some(network), ..Options::default() })
    }

    fn start(&self, store: Arc<dyn Store>, host: u8, seed: u8) -> Db {
        let db = self.try_start(store, host, seed).unwrap();
        if self.is_shared {
            db.set_full_member();
        }
        self.routers.insert(at(host), db.router());
        db
    }

    async fn add<const N: usize>(&self, hosts: [u8; N]) -> [Db; N] {
        let dbs = hosts.map(|host| self.start(Arc::new(MemoryStore::default()), host, 1));
        sleep(Duration::from_secs(8)).await;
        dbs
    }

    async fn stop(&self, db: Db) -> Arc<dyn Store> {
        db.leave().await;
        self.routers.remove(db.address());
        let store = db.store();
        drop(db);
        sleep(Duration::from_secs(2)).await;
        store
    }
}

async fn upload(db: &Db, rows: u64) -> Digest {
    let body = Body::Dataset(Dataset { rows, columns: Vec::new(), chunks: Vec::new() });
    let response = db.ask(Request::create(body, None)).await.unwrap();
    let Response::Created { id, .. } = response else { panic!("{response:?}") };
    id
}

async fn has(db: &Db, id: Digest) -> bool {
    matches!(db.ask(Request::Watch { id, seen: 0, wait_ms: 0 }).await, Ok(Response::Family { .. }))
}

async fn state_of(db: &Db, id: NodeId) -> Option<String> {
    let (_, bytes) = call(&Peer::router(db.router()), &RpcRequest::get("/v1/nodes"), TIMEOUT).await.unwrap();
    let nodes: Page<NodeView> = serde_json::from_slice(&bytes).unwrap();
    nodes.items.into_iter().find(|node| node.id == id.to_string()).map(|node| node.state)
}

/// Returns `true` if the ledger commits a command, whatever its outcome. The first one creates the ledger.
async fn commits(db: &Db) -> bool {
    let id = Digest::of_value(&db.state.me);
    let content = ContentRef::new(id, Ledger::new(LedgerId::new(0)).stamp(), 1, id);
    let append =
        Operation::Append { content, details: "{}".into(), annotations: Default::default(), expect: None };
    let command =
        Command::new(id, Actor::new("team", "admin", true), "file:team:a".parse().unwrap(), append).unwrap();
    let request = RpcRequest::post(WRITE, JSON, serde_json::to_vec(&command).unwrap().into());
    call(&Peer::router(db.router()), &request, TIMEOUT).await.is_ok_and(|(status, _)| status.is_success())
}

#[tokio::test(start_paused = true)]
async fn a_member_whose_address_is_reused_has_failed_and_revives_nothing() {
    let office = Office::new(true);
    let [first, _second, away] = office.add([1, 2, 3]).await;
    assert!(commits(&first).await);
    let deleted = upload(&first, 0).await;
    let id = away.state.me.id;
    let store = office.stop(away).await;
    assert_eq!(state_of(&first, id).await.unwrap(), "left");
    let [newcomer] = office.add([3]).await;
    first.ask(Request::Delete { id: deleted, name: None }).await.unwrap();
    sleep(3 * TOMBSTONE_LIFETIME).await;
    for db in [&first, &newcomer] {
        assert_eq!(state_of(db, id).await.unwrap(), "failed");
    }

    let back = office.start(store, 53, 1);
    sleep(TIMEOUT).await;
    assert_eq!(state_of(&first, id).await.unwrap(), "active");
    assert!(!has(&first, deleted).await && !has(&back, deleted).await);
    assert!(commits(&back).await);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_returns_too_late_stops_and_its_directory_stays_readable() {
    let office = Office::new(false);
    let [first, _second, away] = office.add([1, 2, 3]).await;
    let deleted = upload(&first, 0).await;
    let store = office.stop(away).await;
    let alone = Db::start(store.clone(), Options::default()).unwrap();
    let unique = upload(&alone, 1).await;
    drop(alone);
    let _newcomer = office.add([3]).await;
    first.ask(Request::Delete { id: deleted, name: None }).await.unwrap();
    sleep(3 * TOMBSTONE_LIFETIME).await;

    let back = office.start(store, 53, 1);
    let error = tokio::time::timeout(TIMEOUT, back.failed()).await.unwrap();
    assert!(matches!(*error, DbError::Removed), "{error}");
    assert!(!has(&first, deleted).await);
    let store = office.stop(back).await;
    assert!(has(&Db::start(store.clone(), Options::default()).unwrap(), unique).await);
    assert!(matches!(office.try_start(store, 53, 1), Err(DbError::Removed)));
}

#[tokio::test(start_paused = true)]
async fn the_ledger_works_after_members_restart_at_swapped_or_new_addresses() {
    let office = Office::new(true);
    let mut dbs = Vec::from(office.add([1, 2, 3]).await);
    assert!(commits(&dbs[0]).await);
    for (hosts, seed) in [([2, 1, 3], 1), ([3, 2, 1], 1), ([61, 62, 63], 61)] {
        let mut stores = Vec::new();
        for db in dbs {
            stores.push(office.stop(db).await);
        }
        dbs = stores.into_iter().zip(hosts).map(|(store, host)| office.start(store, host, seed)).collect();
        sleep(Duration::from_secs(10)).await;
        for db in &dbs {
            assert!(commits(db).await, "{hosts:?}");
            let ledger = db.state.ledger.view().await;
            assert_eq!((ledger.state, ledger.members.len()), (LedgerState::Ready, 3));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_reused_address_does_not_make_a_majority_for_a_second_ledger() {
    for is_shared in [true, false] {
        let office = Office::new(is_shared);
        let [first, second, third] = office.add([1, 2, 3]).await;
        office.stop(second).await;
        office.stop(third).await;
        let _newcomer = office.add([3]).await;
        assert_eq!(commits(&first).await, !is_shared);
    }
}

#[tokio::test(start_paused = true)]
async fn servers_that_the_ledger_needs_are_not_removed() {
    let office = Office::new(false);
    let [first, second, third] = office.add([1, 2, 3]).await;
    assert!(commits(&first).await);
    let deleted = upload(&first, 0).await;
    let stores = [office.stop(second).await, office.stop(third).await];
    let _empty = office.add([2, 3]).await;
    first.ask(Request::Delete { id: deleted, name: None }).await.unwrap();
    sleep(4 * TOMBSTONE_LIFETIME).await;

    let back = Vec::from_iter(stores.into_iter().zip(52..).map(|(store, host)| office.start(store, host, 1)));
    sleep(TIMEOUT).await;
    assert!(commits(&back[0]).await);
}
