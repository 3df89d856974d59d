//! Small durable writes on three nodes, beside etcd: records, and moves of aliases in the ledger.

use std::{
    env,
    net::SocketAddr,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use serde_json::json;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    BoxError,
    connection::Connection,
    millis,
    nodes::{CLIENTS, Cluster, System},
    per_second, quantile, tiny_dataset,
};

/// Measures writes that are replicated to three disks, alternating with etcd if it is available.
pub(crate) async fn throughput(dml: Cluster) -> Result<(), BoxError> {
    let mut clusters = vec![dml];
    if env::var_os("ETCD").is_some() {
        clusters.push(Cluster::etcd(3).await?);
    }
    println!("{CLIENTS} clients; each write is acknowledged when it is durable on the nodes");
    println!("          writes/s       p50       p99       max   CPU / write: nodes");
    let mut rates = vec![Vec::new(); clusters.len()];
    for _ in 0..4 {
        for (cluster, rates) in clusters.iter().zip(&mut rates) {
            let before = cluster.cpu();
            let start = Instant::now();
            let elapsed = write_for(cluster, Duration::from_secs(5)).await?;
            let cpu = cluster.cpu() - before;
            let rate = per_second(elapsed.len() as u64, start.elapsed());
            let [p50, p99, max] = [0.5, 0.99, 1.0].map(|q| millis(quantile(&elapsed, q)));
            let cost = cpu.as_micros() as f64 / elapsed.len() as f64;
            println!("{:8} {rate:9.0} {p50:>9} {p99:>9} {max:>9}   {cost:>15.0} µs", cluster.name());
            rates.push(rate);
        }
    }
    if let [dml, etcd] = rates.as_slice() {
        println!(
            "dml's write throughput is {:.2} times etcd's",
            dml.iter().sum::<f64>() / etcd.iter().sum::<f64>()
        );
    }
    Ok(())
}

/// Measures the longest write latency while a node is killed.
pub(crate) async fn failover() -> Result<(), BoxError> {
    print_failover_heading();
    for _ in 0..2 {
        for (victim, label) in ["the owner", "the second node", "the third node"].into_iter().enumerate() {
            kill_while_writing(Cluster::dml(3).await?, victim, label).await?;
        }
        kill_etcd_leader().await?;
    }
    Ok(())
}

/// Measures the longest latency of a name write while the ledger's leader is killed.
pub(crate) async fn election() -> Result<(), BoxError> {
    print_failover_heading();
    for _ in 0..5 {
        let cluster = Cluster::ledger(3).await?;
        let leader = cluster.ledger_leader().await?;
        kill_while_writing(cluster, leader, "the leader").await?;
        kill_etcd_leader().await?;
    }
    Ok(())
}

fn print_failover_heading() {
    println!(
        "{CLIENTS} clients; a node is killed (SIGKILL) after 2 s; a client tries the next node after a 1 s timeout"
    );
    println!("          killed       longest write   writes in 6 s");
}

async fn kill_etcd_leader() -> Result<(), BoxError> {
    if env::var_os("ETCD").is_none() {
        return Ok(());
    }
    let cluster = Cluster::etcd(3).await?;
    let leader = cluster.leader().await?;
    kill_while_writing(cluster, leader, "the leader").await
}

async fn kill_while_writing(mut cluster: Cluster, victim: usize, label: &str) -> Result<(), BoxError> {
    let writing = tokio::spawn(write_to(cluster.addresses.clone(), cluster.kind, Duration::from_secs(6)));
    sleep(Duration::from_secs(2)).await;
    cluster.nodes[victim].kill();
    let elapsed = writing.await??;
    println!(
        "{:8}  {label:16} {:>9}   {:13}",
        cluster.name(),
        millis(quantile(&elapsed, 1.0)),
        elapsed.len()
    );
    Ok(())
}

async fn write_for(cluster: &Cluster, time: Duration) -> Result<Vec<Duration>, BoxError> {
    write_to(cluster.addresses.clone(), cluster.kind, time).await
}

/// Runs all clients for the given time and returns the latency of every write.
async fn write_to(
    addresses: Vec<SocketAddr>,
    kind: System,
    time: Duration,
) -> Result<Vec<Duration>, BoxError> {
    let until = Instant::now() + time;
    let mut clients = JoinSet::new();
    for client in 0..CLIENTS {
        clients.spawn(write_until(addresses.clone(), kind, client, until));
    }
    let mut all = Vec::new();
    while let Some(elapsed) = clients.join_next().await {
        all.extend(elapsed?);
    }
    if all.is_empty() { Err("no write was acknowledged".into()) } else { Ok(all) }
}

/// Runs one client, which fails over to the next node when a request fails or times out.
async fn write_until(nodes: Vec<SocketAddr>, kind: System, client: usize, until: Instant) -> Vec<Duration> {
    static NUMBER: AtomicU64 = AtomicU64::new(1);
    let mut node_index = client;
    let mut connection = None;
    let mut all = Vec::new();
    while Instant::now() < until {
        let record = || key_and_value(NUMBER.fetch_add(1, Ordering::Relaxed));
        let (method, path, body) = match kind {
            System::Dml => (
                "POST",
                "/v1/ask".into(),
                format!(
                    r#"{{"authority":"cluster","request":{{"create":{{"body":{{"dataset":{}}},"name":null}}}}}}"#,
                    record().1
                ),
            ),
            // Each client has its own alias, so every write changes it.
            System::Ledger => (
                "PUT",
                format!("/v1/registry/m{client}/aliases/champion"),
                format!(r#"{{"version":{}}}"#, all.len() % 2 + 1),
            ),
            System::Etcd => {
                let (key, value) = record();
                (
                    "POST",
                    "/v3/kv/put".into(),
                    json!({ "key": base64(key.as_bytes()), "value": base64(value.as_bytes()) }).to_string(),
                )
            }
        };
        let start = Instant::now();
        while start.elapsed() < Duration::from_secs(20) {
            let attempt = async {
                let mut open = match connection.take() {
                    Some(open) => open,
                    None => Connection::open(nodes[node_index % nodes.len()]).await?,
                };
                open.send(method, &path, body.as_bytes()).await?;
                connection = Some(open);
                Ok::<_, BoxError>(())
            };
            if let Ok(Ok(())) = timeout(Duration::from_secs(1), attempt).await {
                break;
            }
            node_index += 1;
            sleep(Duration::from_millis(2)).await;
        }
        all.push(start.elapsed());
    }
    all
}

/// Returns the key and value of a write: a dataset with one column and no rows.
fn key_and_value(number: u64) -> (String, String) {
    let dataset = tiny_dataset(number);
    (dataset.id().to_string(), serde_json::to_string(&dataset).unwrap_or_default())
}

/// Encodes bytes as base64 (RFC 4648, section 4), as etcd's JSON gateway requires.
fn base64(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut text = String::new();
    for group in bytes.chunks(3) {
        let number =
            (0..3).fold(0u32, |number, i| number << 8 | u32::from(group.get(i).copied().unwrap_or(0)));
        for i in 0..4 {
            let digit = DIGITS[(number >> (18 - 6 * i) & 63) as usize];
            text.push(if i <= group.len() { digit.into() } else { '=' });
        }
    }
    text
}
