//! A worker embedded in an existing axum app. DML's API is served under `/ml`, next to the app's own routes.
//!
//! `cargo run --example embed_worker` serves on a free port, sends itself a few requests and exits.
#![allow(clippy::print_stdout, reason = "the example prints its results")]

use axum::{Router, body::Body, routing::get};
use dml::{
    Db, Peer, Registry, Worker,
    compute::Engine,
    net::{link::Link, transport::server::serve, worker::Options},
};
use http_body_util::BodyExt;
use hyper::Request;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // In production the db nodes are remote: `Link::new([Peer::http("http://db:7301")?])`.
    let db = Db::in_memory()?;
    let worker = Worker::new(
        Link::new([Peer::router(db.router())]),
        Engine::new(Registry::default()),
        Options::default(),
    );
    // The router only serves the API. `run` is what claims and executes work units.
    let worker_task = tokio::spawn({
        let worker = worker.clone();
        async move { worker.run().await }
    });

    let app = Router::new().route("/", get(async || "my own app")).nest("/ml", worker.router());

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    println!("serving on http://{address}, with the worker at http://{address}/ml");
    let (shutdown, shutdown_signal) = tokio::sync::oneshot::channel::<()>();
    let server_task = tokio::spawn(serve(listener, app, async { shutdown_signal.await.unwrap_or_default() }));

    let client = Peer::http(&address.to_string())?;
    for path in ["/", "/ml/healthz", "/ml/v1/nodes"] {
        let response = client.call(Request::get(path).body(Body::empty())?).await?;
        let body_bytes = response.into_body().collect().await?.to_bytes();
        println!("{path:14} {}", String::from_utf8_lossy(&body_bytes).trim());
    }

    shutdown.send(()).map_err(|()| "the server has already stopped")?;
    server_task.await?;
    worker.stop(std::time::Duration::from_secs(1)).await;
    worker_task.await?;
    Ok(())
}
