//! A db node embedded in another program. It stores its data on disk, joins an existing cluster and holds replicas like
//! any `db` process, while the host program serves its own routes on another port.
//!
//! `cargo run --example embed_db`
#![allow(clippy::print_stdout, reason = "the example prints its results")]

use std::{error::Error, future::pending, net::SocketAddr, path::Path, sync::Arc, time::Duration};

use axum::{Router, body::Body, routing::get};
use dml::{
    Client, Db, Peer, Registry, Worker,
    compute::Engine,
    net::{
        db,
        discovery::SeedAddress,
        link::Link,
        transport::{peer, server::serve},
        worker,
    },
    store::DiskStore,
};
use futures_util::stream;
use http_body_util::BodyExt;
use hyper::Request;
use tokio::net::TcpListener;

/// Starts a db node on a free port. `join` holds addresses or DNS names of other db nodes, like `db --join`.
async fn start_db(directory: &Path, join: &[SeedAddress]) -> Result<Db, Box<dyn Error>> {
    // Other nodes call a db node at the root of its address, so it needs its own port. Without `Options::identity`
    // it accepts every caller: keep that port on a private network.
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let sources = join.iter().map(SeedAddress::source).collect();
    let network = db::Network::new(peer::http, listener.local_addr()?, sources);
    let options = db::Options { network: Some(network), ..db::Options::default() };
    let db = Db::start(Arc::new(DiskStore::open(directory)?), options)?;
    tokio::spawn(serve(listener, db.router(), pending()));
    Ok(db)
}

/// Serves the host program's own routes. One of them reports on the embedded node.
async fn start_app(db: Db) -> Result<SocketAddr, Box<dyn Error>> {
    let status = async move || format!("running {} with {} peer(s)", db.id(), db.neighbors().len());
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(serve(listener, Router::new().route("/status", get(status)), pending()));
    Ok(address)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let data = tempfile::tempdir()?;

    // These two stand in for a cluster that is already running elsewhere.
    let existing = start_db(&data.path().join("existing"), &[]).await?;
    let link = Link::new([Peer::http(&existing.address().to_string())?]);
    let worker = Worker::new(link, Engine::new(Registry::default()), worker::Options::default());
    let client = Client::new([Peer::router(worker.router())]);

    let seed: SeedAddress = existing.address().to_string().parse()?;
    let embedded = start_db(&data.path().join("embedded"), &[seed]).await?;
    let app = start_app(embedded.clone()).await?;

    // The cluster replicates its data to the embedded node as soon as that node has joined.
    let table = stream::iter([Ok("x,y\n1,2\n3,4\n".into())]);
    client.upload("points", "text/csv", table).await?;
    let replicated = async {
        while client.routing("points").await?.holders.len() < 2 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok::<(), dml::ClientError>(())
    };
    tokio::time::timeout(Duration::from_secs(30), replicated).await??;
    println!("dataset points is stored on {} and {}", existing.id(), embedded.id());

    let response = Peer::http(&app.to_string())?.call(Request::get("/status").body(Body::empty())?).await?;
    let status = response.into_body().collect().await?.to_bytes();
    println!("GET /status: {}", String::from_utf8_lossy(&status));

    // Leaving notifies the other nodes immediately, so they need not wait for their failure detector.
    embedded.leave().await;
    Ok(())
}
