//! A scripted HTTP server on loopback, which stands in for stores, credential services, web servers and proxies.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    sync::{Arc, Mutex},
};

use dml_net::transport::s3::{S3ConfigError, S3Failure, S3Settings};
use object_store::ObjectStoreExt;

/// A request that the mock received.
#[derive(Debug, Clone)]
pub(super) struct Received {
    pub(super) method: String,
    pub(super) target: String,
    headers: BTreeMap<String, String>,
    pub(super) body: Vec<u8>,
    /// The number of earlier requests.
    pub(super) number: usize,
}

impl Received {
    fn read(stream: &TcpStream, number: usize) -> Option<Self> {
        let mut reader = BufReader::new(stream);
        let lines = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
        let lines: Vec<String> = lines.collect();
        let mut words = lines.first()?.split(' ').map(String::from);
        let headers = lines[1..].iter().filter_map(|line| line.split_once(": "));
        let headers: BTreeMap<_, _> =
            headers.map(|(name, value)| (name.to_lowercase(), value.to_string())).collect();
        let mut body = vec![0; headers.get("content-length").map_or(0, |length| length.parse().unwrap())];
        reader.read_exact(&mut body).ok()?;
        Some(Self { method: words.next()?, target: words.next()?, headers, body, number })
    }

    /// Returns a header's value, or an empty string.
    pub(super) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }

    /// Returns the access key ID that signed the request.
    pub(super) fn key(&self) -> &str {
        self.header("authorization").split(['=', '/']).nth(1).unwrap_or_default()
    }
}

/// A server that handles one request per connection.
pub(super) struct Mock {
    pub(super) url: String,
    received: Arc<Mutex<Vec<Received>>>,
}

impl Mock {
    /// Starts a server that sends the raw bytes that `respond` returns.
    pub(super) fn start(respond: impl Fn(&Received) -> Vec<u8> + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let received = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&received);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let number = log.lock().unwrap().len();
                let Some(request) = Received::read(&stream, number) else { continue };
                log.lock().unwrap().push(request.clone());
                // A client may hang up when it has seen enough.
                let _ = stream.write_all(&respond(&request));
            }
        });
        Self { url, received }
    }

    /// Starts a store that accepts every request.
    pub(super) fn store() -> Self {
        Self::start(|_| object(""))
    }

    pub(super) fn received(&self) -> Vec<Received> {
        self.received.lock().unwrap().clone()
    }

    pub(super) fn last(&self) -> Received {
        self.received().pop().expect("the mock received no request")
    }
}

pub(super) fn response(status: u16, headers: &[&str], body: impl AsRef<[u8]>) -> Vec<u8> {
    let body = body.as_ref();
    let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
    let head = format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n{headers}\r\n",
        body.len()
    );
    [head.as_bytes(), body].concat()
}

pub(super) const OBJECT_HEADERS: [&str; 2] = ["etag: \"1\"", "last-modified: Sun, 22 Nov 2026 00:00:00 GMT"];

pub(super) fn object(body: impl AsRef<[u8]>) -> Vec<u8> {
    response(200, &OBJECT_HEADERS, body)
}

pub(super) fn error(status: u16, code: &str) -> Vec<u8> {
    response(status, &[], format!("<Error><Code>{code}</Code><Message>no</Message></Error>"))
}

/// Returns a lookup for these variables only. Whatever they leave open leads to a closed loopback port.
pub(super) fn lookup<'a>(variables: &'a [(&str, &str)]) -> impl Fn(&str) -> Option<String> + 'a {
    const DEFAULTS: [(&str, &str); 3] = [
        ("AWS_ENDPOINT_URL", "http://127.0.0.1:1"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://127.0.0.1:1"),
    ];
    move |name| {
        variables.iter().chain(&DEFAULTS).find(|(key, _)| *key == name).map(|(_, value)| value.to_string())
    }
}

/// Reads settings. That sends no request.
pub(super) fn settings(variables: &[(&str, &str)]) -> Result<S3Settings, S3ConfigError> {
    S3Settings::from_variables(lookup(variables))
}

/// Writes an object to a store on loopback.
pub(super) async fn put(settings: &S3Settings) -> Result<(), S3Failure> {
    assert!(settings.endpoint.contains("://127.0.0.1:"), "{settings:?}");
    let written = settings.open("bucket")?.put(&"key".into(), "abc".into()).await;
    written.map(drop).map_err(|error| S3Failure::of(&error))
}
