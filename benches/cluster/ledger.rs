//! Clusters with a ledger, and the memory that a large file takes on its way in and out.

use std::{
    fs::File,
    io::Write,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use tokio::time::sleep;

use crate::{
    BoxError,
    connection::Connection,
    nodes::{CLIENTS, Cluster, Process, System, free_addresses, memory, program, rss, wait_for},
};

impl Cluster {
    /// Starts db nodes and as many workers, and registers two versions of a model for each client. The db nodes come
    /// first among the processes.
    pub(crate) async fn ledger(size: usize) -> Result<Self, BoxError> {
        let mut cluster = Self::dml(size).await?;
        let dbs = std::mem::replace(&mut cluster.addresses, free_addresses(size)?);
        cluster.kind = System::Ledger;
        for (address, db) in cluster.addresses.iter().zip(dbs) {
            let mut worker = Command::new(program("worker")?);
            worker.args(["--log", "error", "--listen", &address.to_string(), "--join", &db.to_string()]);
            cluster.nodes.push(Process::start(worker)?);
            wait_for(*address, "/readyz").await?;
        }
        let mut api = Connection::open(cluster.addresses[0]).await?;
        let table = (0..100).fold("x,y\n".to_string(), |table, x| table + &format!("{x},{}\n", 2 * x));
        api.send_as("text/csv", "POST", "/v1/datasets?name=line", table.as_bytes()).await?;
        let training =
            json!({ "dataset": "line", "target": "y", "name": "line", "models": [{ "kind": "linear" }] });
        api.send("POST", "/v1/trainings", training.to_string().as_bytes()).await?;
        api.send("GET", "/v1/trainings/line?wait=60s", b"").await?;
        for client in (0..CLIENTS).chain(0..CLIENTS) {
            api.send("POST", &format!("/v1/registry/m{client}/versions"), br#"{"model":"line"}"#).await?;
        }
        Ok(cluster)
    }

    /// Returns the index of the db node that leads the ledger.
    pub(crate) async fn ledger_leader(&self) -> Result<usize, BoxError> {
        let mut api = Connection::open(self.addresses[0]).await?;
        let ledger: Value = serde_json::from_slice(&api.send("GET", "/v1/ledger", b"").await?)?;
        let nodes: Value = serde_json::from_slice(&api.send("GET", "/v1/nodes", b"").await?)?;
        let mut dbs: Vec<&Value> =
            nodes["items"].as_array().into_iter().flatten().filter(|node| node["role"] == "db").collect();
        // The db nodes were started in address order.
        dbs.sort_by_key(|node| {
            node["address"].as_str().and_then(|address| address.parse::<std::net::SocketAddr>().ok())
        });
        Ok(dbs.iter().position(|node| node["id"] == ledger["leader"]).ok_or("the ledger has no leader")?)
    }
}

/// Stores 1 GiB on four db nodes with `dml file put`, reads it back, and reports each process's peak memory.
pub(crate) async fn large_put() -> Result<(), BoxError> {
    const NODES: usize = 4;
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("large");
    let mut file = File::create(&path)?;
    for block in 0..1024u64 {
        // Every block differs, so that no chunk is deduplicated.
        file.write_all(&block.to_le_bytes().repeat((1 << 20) / 8))?;
    }
    let cluster = Cluster::ledger(NODES).await?;
    let largest = |processes: &[Process], measure: fn(&str) -> f64| {
        processes.iter().map(|node| measure(&node.id())).fold(0.0, f64::max)
    };
    sleep(Duration::from_secs(5)).await;
    println!("an idle db node with a ledger takes {:.0} MiB", largest(&cluster.nodes[..NODES], rss));
    println!("          time    peak MiB: dml   worker   db node");
    for arguments in [["put", &path.to_string_lossy(), "large"], ["get", "large", "-o-"]] {
        let mut command = Command::new(program("dml")?);
        command.args(["--cluster", &format!("http://{}", cluster.addresses[0]), "file"]).args(arguments);
        let start = Instant::now();
        let mut client = command.stdout(Stdio::null()).spawn()?;
        let peak = |pid: &str| memory(pid, "VmHWM:");
        let mut client_peak: f64 = 0.0;
        let status = loop {
            client_peak = client_peak.max(peak(&client.id().to_string()));
            match client.try_wait()? {
                Some(status) => break status,
                None => sleep(Duration::from_millis(20)).await,
            }
        };
        if !status.success() {
            return Err(format!("dml file {} failed", arguments[0]).into());
        }
        let [db, worker] =
            [&cluster.nodes[..NODES], &cluster.nodes[NODES..]].map(|nodes| largest(nodes, peak));
        println!(
            "{:6} {:5.1} s {client_peak:16.0} {worker:8.0} {db:9.0}",
            arguments[0],
            start.elapsed().as_secs_f64()
        );
    }
    Ok(())
}
