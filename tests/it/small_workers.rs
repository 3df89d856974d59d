//! Admission control on a worker of 400 MiB.

use dml::{
    Client, Db, Peer, Registry, Worker,
    compute::Engine,
    core::rng,
    net::{link::Link, worker::Resources},
};

use crate::{
    common::{training, upload_whole},
    deployments::until,
};

async fn small_worker() -> Client {
    let mut resources = Resources::default();
    resources.memory = Some(400 << 20);
    let link = Link::new([Peer::router(Db::in_memory().unwrap().router())]);
    let worker = Worker::builder(link, Engine::new(Registry::default())).resources(resources).build();
    let client = Client::new([Peer::router(worker.router())]);
    tokio::spawn(async move { worker.run().await });
    let has_joined =
        async || client.nodes().await.ok()?.iter().find_map(|node| node.resources.as_ref().map(drop));
    until("the worker has joined", has_joined).await;
    client
}

#[tokio::test(flavor = "multi_thread")]
async fn the_default_training_of_100_000_rows_is_admitted() {
    let client = small_worker().await;
    let mut table =
        String::from_iter((0..14).map(|column| format!("x{column},"))) + "number,binary,several\n";
    for row in 0..100_000 {
        table.extend((0..15).map(|column| format!("{}.5,", rng::below(column, row, 10_000))));
        table += &format!("c{},c{}\n", rng::below(15, row, 2), rng::below(16, row, 4));
    }
    upload_whole(&client, "t", table.into()).await;
    for target in ["number", "binary", "several"] {
        let mut request = training("t", target);
        request.options.features = Some(Vec::from_iter((0..14).map(|column| format!("x{column}"))));
        let created = client.create_training(&request).await.unwrap();
        client.cancel(&created.id.to_string()).await.unwrap();
        assert!(created.notes.iter().all(|note| note.code != "models-omitted"), "{target}");
    }
}
