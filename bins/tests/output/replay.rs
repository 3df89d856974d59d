//! A server with fixed responses, which stands in for a worker of a cluster of three machines.

use std::{collections::BTreeMap, time::UNIX_EPOCH};

use axum::{
    Json, Router,
    http::{StatusCode, Uri},
};
use serde_json::{Value, json};

pub(super) struct Replay {
    pub(super) url: String,
    _runtime: tokio::runtime::Runtime,
}

impl Replay {
    /// Serves the given pages under `/v1/`, with every item three days old.
    pub(super) fn start<const N: usize>(pages: [(&str, Value); N]) -> Self {
        let created_ms = UNIX_EPOCH.elapsed().unwrap().as_millis() as u64 - 3 * 86_400_000;
        let mut responses = cluster();
        for (name, mut page) in pages {
            page["items"]
                .as_array_mut()
                .unwrap()
                .iter_mut()
                .for_each(|item| item["created_ms"] = json!(created_ms));
            responses.insert(name.into(), page);
        }
        let respond = move |uri: Uri| {
            let response = uri.path().split('/').nth(2).and_then(|name| responses.get(name)).cloned();
            async move { response.map(Json).ok_or(StatusCode::NOT_FOUND) }
        };
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        runtime.spawn(async { axum::serve(listener, Router::new().fallback(respond)).await });
        Self { url, _runtime: runtime }
    }
}

/// Returns the responses that describe the cluster, by the first segment of their paths.
fn cluster() -> BTreeMap<String, Value> {
    let machines = [(1, "3f2a91c4"), (2, "b07e55d1"), (3, "6c9d02ae")];
    let db = machines.map(|(host, id)| {
        json!({
            "id": format!("db-{id}"), "role": "db", "address": format!("192.0.2.{host}:7301"), "active": true,
            "state": "active", "slots": 0, "busy": 0, "data": 12, "age_ms": 300, "under_replicated": 0,
            "disk": { "free": 120_u64 << 30, "total": 500_u64 << 30, "full": false },
        })
    });
    let workers = machines.map(|(host, id)| {
        json!({
            "id": format!("worker-{id}"), "role": "worker", "address": format!("192.0.2.{host}:7300"), "active": true,
            "state": "active", "slots": 8, "busy": host, "data": 0, "age_ms": 700,
            "resources": { "labels": ["ssd"], "slots": 8, "memory": 16_u64 << 30, "free_memory": 12_u64 << 30 },
        })
    });
    let voters = machines.map(|(_, id)| json!({ "node": format!("db-{id}"), "is_voter": true, "index": 41 }));
    let id = dml_core::Digest::of(b"");
    let responses = json!({
        "nodes": { "items": ([db, workers].concat()) },
        "ledger": {
            "state": "ready", "id": "5d1c0b7e9a3f2468", "leader": "db-3f2a91c4", "term": 1, "index": 41, "names": 4,
            "bytes": 9000, "quota": 64 << 20, "members": voters, "conflicts": [],
        },
        "health": {
            "alerts": [], "ledger_use": 0.0, "share_use": null, "disk_use": 0.76, "last_snapshot_ms": null,
            "certificate_expires_ms": null,
        },
        "routing": { "id": id, "root": id, "owner": null, "copies": 3, "factor": 3, "holders": [], "leases": [] },
    });
    serde_json::from_value(responses).unwrap()
}
