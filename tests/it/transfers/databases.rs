//! Imports, exports and sensors against PostgreSQL and MariaDB. Most tests run against both.

mod authentication;
mod modes;
mod round_trip;

use std::{process::Command, time::Duration};

use dml::{
    Client, Cluster,
    view::{NewRun, Note, RunState},
};
use serde_json::{Value, json};

use super::{
    file, output_of,
    proxy::{Fault, Proxy},
    setting,
};
use crate::{
    common::upload,
    workflow_http::{cluster_with, error, everything_about, one_step, outputs, sensed, start_sensor},
    workflow_support::{run, succeed, wait},
};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Server {
    Postgres,
    Mysql,
}

const SERVERS: [Server; 2] = [Server::Postgres, Server::Mysql];

impl Server {
    fn pick<T>(self, postgres: T, mysql: T) -> T {
        if self == Self::Postgres { postgres } else { mysql }
    }

    fn port(self) -> String {
        setting(self.pick("POSTGRES_PORT", "MYSQL_PORT"))
    }

    /// Returns the connection `db`, without TLS.
    fn connection(self, host: &str, port: &str) -> String {
        let scheme = self.pick("postgres", "mysql");
        format!(
            "[db]\nurl = '{scheme}://dml@{host}:{port}/dml'\npassword = {{ env = 'TRANSFERS_PASSWORD' }}\n"
        )
    }

    /// Starts a cluster that reaches the server over TLS.
    async fn cluster(self) -> Cluster {
        cluster_with(&format!("{}ca_file = '{}'", self.connection("127.0.0.1", &self.port()), file("ca.pem")))
            .await
    }

    /// Returns the server's own client, which separates values by tabs.
    fn client(self, port: &str) -> Command {
        let mut command = Command::new(self.pick("psql", "mariadb"));
        match self {
            Self::Postgres => command.args(["-XAtq", "-F\t", "-Udml", "-p", port]),
            Self::Mysql => {
                command.args(["--no-defaults", "--default-character-set=utf8mb4", "-NB", "-udml", "-P", port])
            }
        };
        command.args(["-h127.0.0.1", "dml"]).env(self.pick("PGPASSWORD", "MYSQL_PWD"), setting("PASSWORD"));
        command
    }

    fn sql(self, sql: &str) -> String {
        output_of(self.client(&self.port()).args([self.pick("-c", "-e"), sql]))
    }

    /// Runs SQL as the server's administrator.
    fn admin(self, sql: &str) -> String {
        let mut command = Command::new(self.pick("psql", "mariadb"));
        let socket = file(self.pick("postgres", "mariadb/socket"));
        match self {
            Self::Postgres => {
                command.args(["-XAtq", "-F\t", "-Uadmin", "-h", &socket, "-p", &self.port(), "-c", sql])
            }
            Self::Mysql => command.args(["--no-defaults", "-NB", "-uroot", "-S", &socket, "-e", sql]),
        };
        output_of(command.arg("dml"))
    }

    /// Returns a table expression with the numbers from 1 in its column `seq`.
    fn series(self, count: u64) -> String {
        self.pick(format!("generate_series(1, {count}) seq"), format!("seq_1_to_{count}"))
    }

    async fn until(self, sql: &str, expected: &str) {
        let poll = async {
            while self.sql(sql) != expected {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), poll).await.expect(sql);
    }
}

fn import(query: &str) -> String {
    format!("import = {{ connection = 'db', query = {} }}", json!(query))
}

fn export(dataset: &str, table: &str, mode: &str) -> String {
    export_with(dataset, table, &format!("mode = '{mode}'"))
}

fn export_with(dataset: &str, table: &str, options: &str) -> String {
    format!("export = {{ dataset = '{dataset}', connection = 'db', table = {}, {options} }}", json!(table))
}

/// Runs one step, and returns its warnings.
async fn warnings(client: &Client, step: &str) -> Vec<Note> {
    let run = succeed(client, &one_step(step)).await;
    run.steps["s"].status.notes.iter().filter(|note| note.warning).cloned().collect()
}

/// Returns the rows of the latest import.
async fn imported(client: &Client) -> Value {
    json!(client.rows("test.s", 0, 100).await.unwrap().rows)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the servers of tests/transfers/run.sh"]
async fn types_survive_both_directions() {
    for server in SERVERS {
        let cluster = server.cluster().await;
        let client = cluster.client();
        let [single, naive, instant] =
            server.pick(["real", "timestamp", "timestamptz"], ["float", "datetime(6)", "timestamp null"]);
        server.sql(&format!(
            "create table typed (id bigint, small smallint, f {single}, price decimal(10, 2), whole decimal(18, 0), \
             ok boolean, zip varchar(9), code char(4), day date, naive {naive}, instant {instant}, clock time, doc json); \
             insert into typed values (9007199254740993, -3, 0.1, 12.34, 123456789012345678, true, '10115', 'NA', \
             '1969-12-31', '2026-03-29 01:30:00.123456', '2026-01-01 09:00:00', '10:30:00', '[1]'); \
             insert into typed (id) values (1)"
        ));
        let first = outputs(&client, &import("select * from typed order by id desc; -- all")).await;
        let dataset = client.dataset("test.s").await.unwrap();
        let types: Vec<_> = dataset.columns.iter().map(|column| column.r#type.name()).collect();
        let expected =
            "integer integer float float integer boolean text text date datetime datetime text text";
        assert_eq!(types.join(" "), expected, "{server:?}");
        assert!(dataset.columns[1..].iter().all(|column| column.nulls == 1));
        let expected = json!({
            "id": 9_007_199_254_740_993_i64, "small": -3, "f": 0.1, "price": 12.34, "whole": 123_456_789_012_345_678_i64,
            "ok": true, "zip": "10115", "code": "NA", "day": "1969-12-31", "naive": "2026-03-29T01:30:00.123",
            "instant": "2026-01-01T00:00:00", "clock": "10:30:00", "doc": "[1]",
        });
        assert_eq!(imported(&client).await[0], expected, "{server:?}");

        // To a new table, and back to the original one with its other types.
        for table in ["typed_copy", "typed"] {
            outputs(&client, &export(&dataset.id.to_string(), table, "replace")).await;
            let again = outputs(&client, &import(&format!("select * from {table} order by id desc"))).await;
            assert_eq!(again["dataset"], first["dataset"], "{server:?} {table}");
        }
        let nothing = "connection = 'db', query = 'select * from typed where id < 0'";
        assert!(error(&client, &format!("import = {{ {nothing} }}")).await.contains("returned no rows"));
        let empty = outputs(&client, &format!("import = {{ {nothing}, allow_empty = true }}")).await;
        assert_eq!((&empty["rows"], &empty["columns"]), (&json!(0), &json!(13)));
        let empty = client.dataset(empty["dataset"].as_str().unwrap()).await.unwrap();
        assert!(empty.columns.iter().map(|column| column.r#type.name()).eq(types));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the servers of tests/transfers/run.sh"]
async fn types_of_one_server_are_converted() {
    let cluster = Server::Postgres.cluster().await;
    let query = "select array[1, 2] a, interval '90 minutes' i, 'infinity'::date d, 'NaN'::numeric n, \
                 '00000000-0000-0000-0000-000000000001'::uuid u, avg(x) m from generate_series(1, 2) x";
    outputs(&cluster.client(), &import(query)).await;
    let uuid = "00000000-0000-0000-0000-000000000001";
    let expected = json!([{ "a": "{1,2}", "i": 5400.0, "d": null, "n": null, "u": uuid, "m": 1.5 }]);
    assert_eq!(imported(&cluster.client()).await, expected);

    let cluster = Server::Mysql.cluster().await;
    let client = cluster.client();
    Server::Mysql.sql(
        "create table odd (d date, b bit(9), y year, e enum('x'), big bigint unsigned, raw blob, flag tinyint(1)); \
         insert into odd values ('0000-00-00', 257, 2026, 'x', 18446744073709551615, x'ff', 2)",
    );
    outputs(&client, &import("select d, b, y, e from odd")).await;
    assert_eq!(imported(&client).await, json!([{ "d": null, "b": 257, "y": 2026, "e": "x" }]));
    for (column, expected) in
        [("big", "exceeds 64 signed bits"), ("raw", "is binary"), ("flag", "not a boolean")]
    {
        let message = error(&client, &import(&format!("select {column} from odd"))).await;
        assert!(
            message.starts_with(&format!("row 1, column '{column}'")) && message.contains(expected),
            "{message}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the servers of tests/transfers/run.sh"]
async fn parameters_are_bound_values() {
    let hostile = "x'); drop table bound; -- \\' \"é😀\" :days $1 ?";
    for server in SERVERS {
        let cluster = server.cluster().await;
        let client = cluster.client();
        server.sql(
            "create table bound (n int, name text, day date, moment timestamp null); insert into bound values \
             (1, 'a', '2001-01-01', '2001-01-01'), (2, 'b', '2001-01-01', '2001-01-01'), (9, 'c', '2999-01-01', null)",
        );
        let lists =
            server.pick("n = any(:some) and name <> all(:none)", "n in (:some) and name not in (:none)");
        let cast = server.pick(":days::text", "concat(:days)");
        let query = format!(
            "select n, :text as echo, ':days' as literal, {cast} as days /* :gone */ from bound -- :gone ' \n\
             where n <= :days and n > :ratio and name <> :text and :yes and {lists} and day >= :first \
             and day < :interval_start and moment < :interval_end - interval '1' day"
        );
        let source = json!({
            "name": "test",
            "params": { "days": { "type": "integer", "default": 7 }, "text": { "type": "string", "default": hostile } },
            "steps": { "s": { "import": { "connection": "db", "query": query, "bind": {
                "ratio": 1.5, "yes": true, "some": [1, 2, 9], "none": [], "first": "2000-12-31",
            } } } },
        });
        succeed(&client, &source.to_string()).await;
        assert_eq!(
            imported(&client).await,
            json!([{ "n": 2, "echo": hostile, "literal": ":days", "days": "7" }])
        );

        for (query, expected) in [
            ("delete from bound returning n", "read-only"),
            ("drop table bound", ""),
            ("select 1; drop table bound", "reports"),
            (server.pick("select $1::int", "select ?"), "write :NAME instead"),
        ] {
            let run = run(&client, &one_step(&format!("retries = 2\n{}", import(query)))).await;
            let status = &run.steps["s"].status;
            assert!(
                status.error.as_ref().unwrap().contains(expected) && status.attempts == 1,
                "{query}: {status:?}"
            );
        }
        assert_eq!(server.sql("select count(*) from bound"), "3");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the servers of tests/transfers/run.sh"]
async fn names_and_values_of_a_table_stay_data() {
    let column = "a\"b`c); drop table x; -- :d ?";
    let values = ["'); drop table x; --", "\\.", "\\N", "tab\tline\nreturn\rslash\\", "é😀", "NULL"];
    let rows: Vec<_> = values.iter().enumerate().map(|(n, value)| json!({ "n": n, column: value })).collect();
    for server in SERVERS {
        let cluster = server.cluster().await;
        let client = cluster.client();
        upload(&client, "hostile", json!(rows).to_string().into_bytes()).await;
        let table = format!("{}.My \"odd\" `table`; --", server.pick("public", "dml"));
        outputs(&client, &export("hostile", &table, "append")).await;
        outputs(&client, &format!("import = {{ connection = 'db', table = '{table}' }}")).await;
        assert_eq!(imported(&client).await, json!(rows), "{server:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the servers of tests/transfers/run.sh"]
async fn a_retried_export_writes_its_rows_once() {
    let table: String = ["n".into()].into_iter().chain((1..=25_000).map(|n| format!("\n{n}"))).collect();
    for server in SERVERS {
        let commit = server.pick(&b"\x0bCOMMIT"[..], b"\x03COMMIT");
        let overlap = Fault::DelayRequest { request: commit, until: b"(export_key, workflow" };
        // The server commits the first attempt, never sees its commit, or commits it during the second attempt.
        let faults = [
            (Fault::LoseResponse(commit), "already has"),
            (Fault::LoseRequest(commit), "wrote"),
            (overlap, "already has"),
        ];
        for (number, (fault, outcome)) in faults.into_iter().enumerate() {
            let proxy = Proxy::start(&server.port(), fault).await;
            let cluster = cluster_with(&server.connection("127.0.0.1", &proxy.port)).await;
            let client = cluster.client();
            upload(&client, "numbers", table.clone().into_bytes()).await;
            let name = format!("once_{number}");
            let count = format!("select count(*), count(distinct n) from {name}");
            let source = one_step(&format!("retries = 1\n{}", export("numbers", &name, "append")));
            let run = succeed(&client, &source).await;
            let logs = client.run_logs(&run.summary.id, None, None).await.unwrap();
            assert!(
                proxy.has_fired() && logs.len() == 2 && logs[1].text.contains(outcome),
                "{fault:?}: {logs:?}"
            );
            assert_eq!(server.sql(&count), "25000\t25000", "{server:?} {fault:?}");
            succeed(&client, &source).await;
            assert_eq!(server.sql(&count), "50000\t25000", "another run appends");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the servers of tests/transfers/run.sh"]
async fn a_failed_export_changes_nothing() {
    for server in SERVERS {
        let cluster = server.cluster().await;
        let client = cluster.client();
        server.sql("create table narrow (name varchar(3)); insert into narrow values ('old')");
        upload(&client, "names", format!("name\n{}too long\n", "new\n".repeat(15_000)).into_bytes()).await;
        let message = error(&client, &export("names", "narrow", "replace")).await;
        assert!(message.contains("too long"), "{message}");
        assert_eq!(server.sql("select * from narrow"), "old");
        assert_eq!(server.sql("select count(*) from dml_exports where table_name = 'narrow'"), "0");
        if server == Server::Mysql {
            server.sql("create table old_engine (name text) engine = MyISAM");
            assert!(error(&client, &export("names", "old_engine", "append")).await.contains("ENGINE=InnoDB"));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the servers of tests/transfers/run.sh"]
async fn an_interrupted_query_yields_no_dataset() {
    for server in SERVERS {
        let proxy = Proxy::start(&server.port(), Fault::CutAfter(2 << 20)).await;
        let cluster = cluster_with(&server.connection("127.0.0.1", &proxy.port)).await;
        let client = cluster.client();
        let step = import(&format!("select seq, repeat('x', 100) as filler from {}", server.series(40_000)));
        assert!(error(&client, &step).await.contains("the connection 'db'") && proxy.has_fired());
        // Here the server itself fails, after it has sent most rows.
        let late =
            format!("select 9223372036854700000 + cast(seq as integer) as n from {}", server.series(100_000));
        assert!(error(&client, &import(&late)).await.contains("out of range"));
        assert!(client.datasets(&Default::default()).await.unwrap().items.is_empty());
        assert_eq!(outputs(&client, &step).await["rows"], 40_000);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the servers of tests/transfers/run.sh"]
async fn a_cancelled_import_stops_its_query() {
    for server in SERVERS {
        let cluster = server.cluster().await;
        let client = cluster.client();
        let query = server.pick("select pg_sleep(600)", "select sleep(600)");
        let sessions =
            server.pick("pg_stat_activity where query", "information_schema.processlist where info");
        // The pattern is split so that this query does not match itself.
        let count = format!("select count(*) from {sessions} like concat('%sleep', '(600)%')");
        let id = client.start_run(&NewRun::source(one_step(&import(query)))).await.unwrap().summary.id;
        server.until(&count, "1").await;
        client.cancel_run(&id).await.unwrap();
        assert_eq!(wait(&client, &id).await.summary.state, RunState::Cancelled);
        server.until(&count, "0").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the servers of tests/transfers/run.sh"]
async fn certificates_are_verified_and_passwords_are_masked() {
    for server in SERVERS {
        let trusting = |host: &str, ca: &str| {
            format!("{}ca_file = '{}'", server.connection(host, &server.port()), file(ca))
        };
        let with_system_roots = server.connection("127.0.0.1", &server.port()) + "tls = true";
        for connection in
            [trusting("127.0.0.1", "other-ca.pem"), trusting("localhost", "ca.pem"), with_system_roots]
        {
            let message = error(&cluster_with(&connection).await.client(), &import("select 1")).await;
            assert!(message.contains("certificate") && message.contains("ca_file"), "{message}");
        }
        let cluster = server.cluster().await;
        let is_encrypted = server.pick(
            "select ssl from pg_stat_ssl where pid = pg_backend_pid()",
            "select variable_value <> '' from information_schema.session_status where variable_name = 'ssl_cipher'",
        );
        outputs(
            &cluster.client(),
            &format!("timeout = '1m'\nwait = {{ connection = 'db', query = \"{is_encrypted}\" }}"),
        )
        .await;

        // A result that holds the password, and a wrong password.
        server.sql(&format!("create table leak as select 1 as ok, '{}' as secret", setting("PASSWORD")));
        let leaked = succeed(
            &cluster.client(),
            &one_step("wait = { connection = 'db', query = 'select * from leak' }"),
        )
        .await;
        assert_eq!(leaked.steps["s"].status.outputs["row"]["secret"], "***");
        assert!(!everything_about(&cluster, &leaked).await.contains("s3cr3t"));
        let wrong = format!(
            "[db]\nurl = '{}://dml:s3cr3t@127.0.0.1:{}/dml'",
            server.pick("postgres", "mysql"),
            server.port()
        );
        let cluster = cluster_with(&wrong).await;
        let denied = run(&cluster.client(), &one_step(&import("select 1"))).await;
        let text = everything_about(&cluster, &denied).await;
        assert!(
            text.contains(server.pick("authentication failed", "Access denied")) && !text.contains("s3cr3t")
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the servers of tests/transfers/run.sh"]
async fn a_sensor_holds_neither_a_slot_nor_a_connection() {
    for server in SERVERS {
        let proxy = Proxy::start(&server.port(), Fault::CutAfter(usize::MAX)).await;
        let cluster = cluster_with(&server.connection("127.0.0.1", &proxy.port)).await;
        let client = cluster.client();
        server.sql("create table loads (n int); insert into loads values (1)");
        let query = "query = 'select count(*) >= :least as ready, max(n) as newest from loads'";
        let id = start_sensor(&client, &format!("connection = 'db', {query}, bind = {{ least = 2 }}")).await;
        tokio::time::timeout(Duration::from_secs(60), proxy.idle()).await.unwrap();
        server.sql("insert into loads values (5)");
        assert_eq!(sensed(&client, &id).await["row"]["newest"], 5);
    }
}
