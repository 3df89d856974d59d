//! Forwards a browser's requests to the cluster, with the credentials of the machine's commands.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use axum::{
    extract::Request,
    http::{HeaderName, HeaderValue, StatusCode, header},
    response::Response,
};
use dml_net::{Client, Problem, transport::server::MountPath, view::MachineRole};
use tokio::{sync::Mutex, time::timeout};

use crate::cli::{
    error::CliError,
    machine::sign_in,
    saved_cluster::{self, Machine},
};

const TOKEN_LIFETIME: &str = "1h";

/// The age at which a token is replaced.
const TOKEN_RENEWAL: Duration = Duration::from_secs(30 * 60);

const TOKEN_TIMEOUT: Duration = Duration::from_secs(10);

/// The headers that apply to only one side of the proxy. Cookies on localhost also belong to other applications.
const NOT_FORWARDED: [HeaderName; 10] = [
    header::AUTHORIZATION,
    header::CONNECTION,
    header::COOKIE,
    header::EXPECT,
    header::HOST,
    header::ORIGIN,
    header::REFERER,
    header::SET_COOKIE,
    header::TRANSFER_ENCODING,
    header::WWW_AUTHENTICATE,
];

pub(super) struct Upstream {
    data: PathBuf,
    /// Reused while its settings last, because it has open connections and knows which workers respond.
    client: Mutex<Option<(Settings, Client)>>,
    token: Mutex<Option<AdminToken>>,
}

/// The saved state from which a client was created.
#[derive(PartialEq)]
struct Settings {
    machine: Machine,
    files: BTreeMap<PathBuf, Vec<u8>>,
}

struct AdminToken {
    bearer: HeaderValue,
    /// Unlike an `Instant`, this ages while the machine sleeps.
    created: SystemTime,
}

impl Upstream {
    pub(super) fn new(data: &Path) -> Self {
        Self { data: data.into(), client: Mutex::default(), token: Mutex::default() }
    }

    /// Returns a worker's response, whose links start with `mount_path`.
    pub(super) async fn forward(&self, mut request: Request, mount_path: &str) -> Result<Response, Problem> {
        let (role, client) = self.client().await.map_err(|error| Problem::unavailable(error.message()))?;
        let needs_token = role == MachineRole::Member && may_need_proof(&request);
        let headers = request.headers_mut();
        for name in NOT_FORWARDED {
            headers.remove(name);
        }
        headers.insert(MountPath::HEADER, mount_path.parse().expect("a path is a valid header value"));
        if needs_token && let Some(bearer) = self.admin_token(&client).await {
            headers.insert(header::AUTHORIZATION, bearer);
        }
        let mut response = client.relay(request).await.map_err(|error| {
            Problem::unavailable(format!("{error}; check the network, and that a member runs `dml up`"))
        })?;
        if needs_token && [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&response.status()) {
            // The token may have been deleted.
            *self.token.lock().await = None;
        }
        for name in NOT_FORWARDED {
            response.headers_mut().remove(name);
        }
        Ok(response)
    }

    async fn client(&self) -> Result<(MachineRole, Client), CliError> {
        let machine = Machine::load(&self.data)?;
        let machine = machine.ok_or_else(|| CliError::failed("this machine has left its cluster"))?;
        let role = machine.role;
        let settings = Settings { machine: machine.signed_in(&self.data)?, files: saved_files(&self.data) };
        let mut cached = self.client.lock().await;
        if let Some((_, client)) = cached.as_ref().filter(|(earlier, _)| *earlier == settings) {
            return Ok((role, client.clone()));
        }
        let client = settings.machine.client(&self.data)?;
        *cached = Some((settings, client.clone()));
        Ok((role, client))
    }

    /// Returns `None` if the cluster cannot store a token now. The certificate alone suffices for most requests.
    async fn admin_token(&self, client: &Client) -> Option<HeaderValue> {
        let mut cached = self.token.lock().await;
        let age = cached.as_ref().and_then(|token| token.created.elapsed().ok());
        if age.is_none_or(|age| age >= TOKEN_RENEWAL) {
            let created = SystemTime::now();
            let secret =
                timeout(TOKEN_TIMEOUT, sign_in::create_token(client, TOKEN_LIFETIME)).await.ok()?.ok()?;
            *cached = Some(AdminToken { bearer: sign_in::bearer(secret.reveal())?, created });
        }
        cached.as_ref().map(|token| token.bearer.clone())
    }
}

/// Returns the small files that hold the machine's credentials, and say whom it trusts.
fn saved_files(data: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let entries = fs::read_dir(saved_cluster::directory(data)).into_iter().flatten().flatten();
    entries.filter_map(|entry| Some((entry.path(), fs::read(entry.path()).ok()?))).collect()
}

/// Returns `true` if a db node may verify the administrator itself. That takes a token, because a signed proof is valid
/// for one route, and only the worker knows which routes a page calls.
fn may_need_proof(request: &Request) -> bool {
    !request.method().is_safe() || request.uri().path().starts_with("/logs")
}
