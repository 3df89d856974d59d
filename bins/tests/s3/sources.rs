//! Tables at `s3://` and `http://` URLs, through the program and the library.

use std::fs;

use axum::{Router, body::Bytes, routing::get};
use dml::{Client, Cluster, Problem, cluster::Options, view::UploadOptions};
use dml_net::transport::{
    s3::S3Failure,
    source::{SourceError, TableSource, TableUrl},
};
use futures_util::TryStreamExt;

use super::{
    PENGUINS, SECRET, dml_with,
    mock::{Mock, OBJECT_HEADERS, Received, error, lookup, object, put, response, settings},
};

/// A directory of parts as Spark writes it, with one partition column.
const PARTS: [(&str, &str); 5] = [
    ("README.md", "not a table"),
    ("_SUCCESS", "done"),
    ("year=2025/part-10.csv", "x,y\n3,c\n"),
    ("year=2025/part-2.csv", "x,y\n1,a\n2,b\n"),
    ("year=2026/part-0.csv", "x,y\n4,d\n"),
];

fn part(path: &str) -> Option<&'static str> {
    PARTS.iter().find(|(name, _)| path.replace("%3D", "=") == *name).map(|(_, content)| *content)
}

/// Serves `penguins.csv` and the prefix `sales` in the bucket `lake`.
fn serve_bucket(request: &Received) -> Vec<u8> {
    if request.target.starts_with("/lake?") {
        // The listing includes the marker of a directory.
        let parts =
            PARTS.iter().chain(&[("year=2025/", "")]).filter(|_| request.target.ends_with("prefix=sales%2F"));
        let entry = |(name, content): &(&str, &str)| {
            format!(
                "<Contents><Key>sales/{name}</Key><Size>{}</Size><ETag>\"1\"</ETag>\
                 <LastModified>2026-11-22T00:00:00Z</LastModified></Contents>",
                content.len()
            )
        };
        return object(format!(
            "<ListBucketResult>{}</ListBucketResult>",
            parts.map(entry).collect::<String>()
        ));
    }
    match request.target.strip_prefix("/lake/sales/").and_then(part) {
        Some(content) => object(content),
        None if request.target == "/lake/penguins.csv" => object(fs::read(PENGUINS).unwrap()),
        None => error(404, "NoSuchKey"),
    }
}

/// Serves the same files with directory listings.
fn serve_files(request: &Received) -> Vec<u8> {
    let path = request.target.split('?').next().unwrap();
    match path.strip_prefix("/sales/") {
        Some(directory) if directory.is_empty() || directory.ends_with('/') => {
            let below = PARTS
                .iter()
                .filter_map(|(name, _)| name.strip_prefix(directory)?.split_inclusive('/').next());
            let links = below.chain(["../", "?C=N", "http://127.0.0.1:1/sales/other.csv"]);
            let html: String = links.map(|link| format!("<a href=\"{link}\">x</a>")).collect();
            response(200, &["content-type: text/html; charset=utf-8"], html)
        }
        Some(file) => object(part(file).unwrap()),
        None if path == "/sales" => response(301, &["location: /sales/"], ""),
        None if path == "/penguins.csv" => object(fs::read(PENGUINS).unwrap()),
        None => response(404, &[], ""),
    }
}

fn keys(store: &Mock) -> [(&str, &str); 3] {
    [
        ("AWS_ENDPOINT_URL", store.url.as_str()),
        ("AWS_ACCESS_KEY_ID", "key"),
        ("AWS_SECRET_ACCESS_KEY", SECRET),
    ]
}

async fn download(url: &str, variables: &[(&str, &str)]) -> Result<Vec<u8>, SourceError> {
    let source =
        TableSource::from_variables(&TableUrl::parse(url)?, &Default::default(), lookup(variables)).await?;
    Ok(source.try_collect::<Vec<_>>().await?.concat())
}

#[test]
fn a_prefix_gives_the_same_dataset_as_a_directory() {
    let directory = tempfile::tempdir().unwrap();
    for (name, content) in PARTS {
        let path = directory.path().join("sales").join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
    let store = Mock::start(serve_bucket);
    let web = Mock::start(serve_files);
    let add = |arguments: &[&str]| {
        dml_with(directory.path(), &keys(&store), &[&["dataset", "add", "--json"], arguments].concat())
    };
    let local = add(&["sales"]).json();
    assert_eq!((&local["rows"], local["columns"].as_array().unwrap().len()), (&4.into(), 3));
    for url in ["s3://lake/sales/", "s3://lake/sales", &format!("{}/sales", web.url)] {
        let remote = add(&[url]).json();
        assert_eq!((&remote["id"], &remote["name"]), (&local["id"], &local["name"]), "{url}");
    }
    let requests = [store.received(), web.received()].concat();
    assert!(
        requests
            .iter()
            .all(|request| !request.target.contains("README") && !request.target.contains("_SUCCESS"))
    );
    assert_eq!(add(&["s3://lake/sales/", "--member", "year=2026/*"]).json()["rows"], 1);

    add(&["s3://lake/sales/", "--member", "*.parquet"]).failed(4, "found no table among the files");
    add(&["s3://lake/sales/*.csv"]).failed(3, "--member");
    add(&["s3://lake/nothing/"]).failed(3, "s3://lake/nothing not found");
    add(&[&format!("{}/nothing.csv?signature={SECRET}", web.url)])
        .failed(3, "nothing.csv responded with 404");
    add(&["http://"]).failed(2, "not valid");
}

#[test]
fn train_tune_and_predict_read_urls() {
    let directory = tempfile::tempdir().unwrap();
    let store = Mock::start(serve_bucket);
    let web = Mock::start(serve_files);
    let signed = format!("{}/penguins.csv?signature={SECRET}", web.url);
    let run = |arguments: &[&str]| dml_with(directory.path(), &keys(&store), arguments);
    let train =
        |table: &str| run(&["train", table, "--target", "species", "--model", "logistic", "--json"]).json();
    let local = train(PENGUINS);
    let predicted = run(&["predict", "penguins-species", PENGUINS]).done();
    run(&["model", "download", "penguins-species", "-o", "model.dml"]).done();
    for url in ["s3://lake/penguins.csv", &signed] {
        assert_eq!(train(url)["id"].as_str().unwrap(), local["id"].as_str().unwrap());
        assert_eq!(run(&["predict", "penguins-species", url]).done(), predicted);
        assert_eq!(run(&["predict", "model.dml", url]).done(), predicted);
    }
    let param = "var_smoothing=log:1e-12..1e-6";
    let tuned = run(&[
        "tune",
        &signed,
        "--target",
        "species",
        "--kind",
        "gaussian_nb",
        "--param",
        param,
        "--trials",
        "2",
    ]);
    assert!(!tuned.done().contains(SECRET));
    run(&["predict", "model.dml", "s3://lake/nothing.csv"]).failed(3, "not found");
}

/// Starts a server that cuts each response after 4,000 bytes, and honors ranges. `tag` gives each response's ETag.
fn interrupting(tag: fn(usize) -> &'static str) -> Mock {
    let content = fs::read(PENGUINS).unwrap();
    Mock::start(move |request| {
        let first = request.header("range").strip_prefix("bytes=").and_then(|range| range.split('-').next());
        let first = first.map_or(0, |first| first.parse().unwrap());
        let tag = tag(request.number);
        if !["", tag].contains(&request.header("if-match")) {
            return error(412, "PreconditionFailed");
        }
        let range = format!("content-range: bytes {first}-{}/{}", content.len() - 1, content.len());
        let status = if first == 0 { 200 } else { 206 };
        let mut bytes =
            response(status, &[&format!("etag: {tag}"), OBJECT_HEADERS[1], &range], &content[first..]);
        bytes.truncate(bytes.len() - (content.len() - first).saturating_sub(4000));
        bytes
    })
}

#[tokio::test]
async fn an_interrupted_download_resumes_unless_the_file_has_changed() {
    for in_bucket in [false, true] {
        let read = async |server: Mock| {
            let url = if in_bucket { "s3://lake/t.csv".into() } else { format!("{}/t.csv", server.url) };
            // One attempt leaves the resumption to DML, as after the first minute of a download.
            download(&url, &[&keys(&server)[..], &[("AWS_MAX_ATTEMPTS", "1")]].concat()).await
        };
        assert_eq!(read(interrupting(|_| "\"1\"")).await.unwrap(), fs::read(PENGUINS).unwrap());
        let replaced = read(interrupting(|number| if number == 0 { "\"1\"" } else { "\"2\"" })).await;
        assert!(matches!(replaced, Err(SourceError::Changed(_))), "{replaced:?}");
    }
}

#[test]
fn an_incomplete_download_creates_no_dataset() {
    let directory = tempfile::tempdir().unwrap();
    let run = |arguments: &[&str]| dml_with(directory.path(), &[], arguments);
    let without_validator = interrupting(|_| "W/\"1\"");
    run(&["dataset", "add", &format!("{}/cut.csv", without_validator.url)]).failed(5, "cannot download");
    let without_length = Mock::start(|_| b"HTTP/1.0 200 OK\r\n\r\nx\n1\n".to_vec());
    run(&["dataset", "add", &format!("{}/cut.csv", without_length.url)])
        .failed(4, "neither a Content-Length");
    assert!(!run(&["dataset", "ls"]).done().contains("cut"));
}

#[tokio::test]
async fn a_password_does_not_follow_a_redirect_to_another_server() {
    let mirror =
        Mock::start(|request| if request.number == 0 { response(503, &[], "") } else { object("x\n1\n") });
    let location = format!("location: {}/t.csv", mirror.url);
    let origin = Mock::start(move |_| response(302, &[&location], ""));
    assert_eq!(download(&origin.url.replace("//", "//ann:p%40ss@"), &[]).await.unwrap(), b"x\n1\n");
    assert_eq!(origin.last().header("authorization"), "Basic YW5uOnBAc3M=");
    assert_eq!(mirror.last().header("authorization"), "");

    let endless = Mock::start(|_| response(302, &["location: /again"], ""));
    assert!(download(&endless.url, &[]).await.unwrap_err().to_string().contains("more than 10 times"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_embedding_program_uploads_a_prefix() {
    let cluster = Cluster::start(Options::default()).unwrap();
    let store = Mock::start(serve_bucket);
    let options = UploadOptions::default();
    let url = TableUrl::parse("s3://lake/sales/").unwrap();
    let variables = keys(&store);
    let open = || TableSource::from_variables(&url, &options.read, lookup(&variables));
    assert_eq!(
        open().await.unwrap().size(),
        Some(PARTS[2..].iter().map(|(_, content)| content.len() as u64).sum())
    );
    let dataset = cluster.client().upload_source(&options, "application/octet-stream", open).await.unwrap();
    assert_eq!(dataset.rows, 4);
    assert!(dataset.notes.iter().any(|note| note.message.contains("README.md")), "{:?}", dataset.notes);
    let web = Mock::start(serve_files);
    let same = cluster.client().upload_url(&format!("{}/sales/", web.url), &options).await.unwrap();
    assert_eq!(same.id, dataset.id);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_download_starts_again_if_the_worker_gave_up_waiting() {
    let too_slow =
        async |_: Bytes| Problem { status: 408, ..Problem::bad_request("body-too-slow", "too slow") };
    let worker = Router::new().route("/readyz", get(async || "ready")).fallback(too_slow);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = Client::http(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
    tokio::spawn(dml_net::transport::server::serve(listener, worker, std::future::pending()));
    let web = Mock::start(serve_files);
    let options = UploadOptions::default();
    let url = TableUrl::parse(&format!("{}/penguins.csv", web.url)).unwrap();
    let open = || TableSource::from_variables(&url, &options.read, lookup(&[]));
    let error = client.upload_source(&options, "text/csv", open).await.unwrap_err();
    assert!(error.to_string().contains("too slow"), "{error}");
    assert_eq!(web.received().len(), 3);
}

#[tokio::test]
async fn the_program_and_the_library_give_the_reason_for_a_denial() {
    let store = Mock::start(|request| match request.target.starts_with("/lake?") {
        true => serve_bucket(request),
        false => error(403, "InvalidObjectState"),
    });
    let variables = keys(&store);
    let has_reason = |failure: &S3Failure| matches!(failure, S3Failure::Refused(why) if why.contains("InvalidObjectState"));
    assert!(has_reason(&put(&settings(&variables).unwrap()).await.unwrap_err()));
    let directory = tempfile::tempdir().unwrap();
    for url in ["s3://lake/penguins.csv", "s3://lake/sales/"] {
        let denial = download(url, &variables).await.unwrap_err();
        assert!(matches!(&denial, SourceError::Store { failure, .. } if has_reason(failure)), "{denial}");
        dml_with(directory.path(), &variables, &["dataset", "add", url]).failed(1, "InvalidObjectState");
    }
}

const DELTA_FILE: &str = "part-00000-3f2a1c9e-7b44-4d0a-9c1e-5a6b7c8d9e0f.c000.snappy.parquet";

/// Serves tables whose log is `listed`, `denied` or `absent`, both as the bucket `lake` and with directory listings.
fn serve_partitions(request: &Received) -> Vec<u8> {
    let target = request.target.replace("%2F", "/").replace("%3D", "=");
    match target.split_once("prefix=").map(|(_, prefix)| prefix) {
        Some(prefix) if prefix.ends_with("day=1/") || prefix == "listed/_delta_log/" => object(format!(
            "<ListBucketResult><Contents><Key>{prefix}{DELTA_FILE}</Key><Size>4</Size><ETag>\"1\"</ETag>\
             <LastModified>2026-11-22T00:00:00Z</LastModified></Contents></ListBucketResult>"
        )),
        Some("iceberg/metadata/") => object(
            "<ListBucketResult><Contents><Key>iceberg/metadata/v1.metadata.json</Key><Size>4</Size>\
             <LastModified>2026-11-22T00:00:00Z</LastModified></Contents></ListBucketResult>",
        ),
        Some(prefix) if prefix.starts_with("denied") => error(403, "AccessDenied"),
        Some(_) => object("<ListBucketResult></ListBucketResult>"),
        None if target.ends_with('/') => {
            response(200, &["content-type: text/html"], format!("<a href='{DELTA_FILE}'>x</a>"))
        }
        None => object("x\n1\n"),
    }
}

#[tokio::test]
async fn remote_parts_of_a_delta_table_get_a_warning() {
    let server = Mock::start(serve_partitions);
    let variables = keys(&server);
    for (url, warnings) in [
        (format!("{}/t/day=1/", server.url), 1),
        (format!("{}/t/{DELTA_FILE}?signature=1", server.url), 1),
        (format!("{}/t/sales.parquet", server.url), 0),
        ("s3://lake/listed/0.parquet".into(), 1),
        ("s3://lake/listed/day=1/0.parquet".into(), 1),
        ("s3://lake/listed/Xy/0.parquet".into(), 1),
        ("s3://lake/iceberg/data/day=1/0.parquet".into(), 1),
        ("s3://lake/absent/data/day=1/".into(), 0),
        ("s3://lake/denied/day=1/".into(), 1),
        (format!("s3://lake/denied/{DELTA_FILE}"), 1),
        ("s3://lake/denied/sales.parquet".into(), 0),
        ("s3://lake/absent/day=1/".into(), 0),
        (format!("s3://lake/absent/{DELTA_FILE}"), 0),
    ] {
        let url = TableUrl::parse(&url).unwrap();
        let source =
            TableSource::from_variables(&url, &Default::default(), lookup(&variables)).await.unwrap();
        assert_eq!(source.notes().len(), warnings, "{url}");
    }
}

#[test]
fn the_program_warns_of_a_single_file_of_a_delta_table() {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir_all(directory.path().join("t/_delta_log")).unwrap();
    fs::write(directory.path().join("t/0.parquet"), "x\n1\n").unwrap();
    let server = Mock::start(serve_partitions);
    for file in ["t/0.parquet", &format!("{}/t/{DELTA_FILE}", server.url)] {
        let added = dml_with(directory.path(), &[], &["dataset", "add", file]);
        assert!(added.err.contains("deleted rows"), "{file}");
        added.done();
    }
}

#[tokio::test]
async fn a_partition_of_an_iceberg_table_is_refused() {
    let server = Mock::start(serve_partitions);
    let variables = keys(&server);
    let url = TableUrl::parse("s3://lake/iceberg/data/day=1/").unwrap();
    let source = TableSource::from_variables(&url, &Default::default(), lookup(&variables)).await;
    assert!(source.is_err_and(|error| error.to_string().contains("deleted rows")));
}
