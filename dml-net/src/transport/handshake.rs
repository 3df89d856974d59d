//! Who is there, and of which cluster? `GET /v1/node` is the one question that works before two nodes know anything of
//! each other. All other requests between nodes name the cluster; those of another one are refused.

use std::{fmt, str::FromStr, time::Duration};

use axum::{
    body::Body,
    extract::{Request, State},
    http::StatusCode,
    middleware::Next,
    response::{IntoResponse, Response},
};
use dml_core::{Digest, id::NotADigest, member::Member};
use http_body_util::{BodyExt, Limited};
use serde::{Deserialize, Serialize};
use tokio_rustls::rustls::pki_types::{CertificateDer, pem::PemObject};

use super::{
    identity::IdentityError,
    peer::{Peer, PeerError},
};
use crate::protocol::{
    problem::{OTHER_CLUSTER, Problem, TLS_ONLY},
    routes::DB_ONLY,
};

pub use crate::protocol::VERSION;

/// The path.
pub const PATH: &str = "/v1/node";

/// The header that names the cluster of whoever asks.
pub const CLUSTER: &str = "dml-cluster";

/// How long the answer may take.
const PATIENCE: Duration = Duration::from_secs(1);

/// The longest answer, in bytes.
const MAX_BYTES: usize = 4096;

/// Which cluster a node is of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterId(Digest);

impl ClusterId {
    /// The cluster of this name. Anybody can say it: it keeps apart those who mean to be apart.
    pub fn named(name: &str) -> Self {
        Self(Digest::of_value(&("dml cluster", name)))
    }

    /// The cluster whose certificate is in this PEM file.
    pub fn of_pem(pem: &[u8]) -> Result<Self, IdentityError> {
        Ok(Self::of_certificate(&CertificateDer::from_pem_slice(pem)?))
    }

    /// The cluster with this certificate, which nobody else can say and prove.
    pub fn of_certificate(der: &[u8]) -> Self {
        Self(Digest::of(der))
    }
}

impl Default for ClusterId {
    fn default() -> Self {
        Self::named("dml")
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for ClusterId {
    type Err = NotADigest;

    fn from_str(text: &str) -> Result<Self, NotADigest> {
        text.parse().map(Self)
    }
}

/// What a db node says of itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// [`VERSION`].
    pub v: u32,
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its name, its address and its life.
    #[serde(flatten)]
    pub member: Member,
    /// The last life of whoever asks that it has heard of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub yours: Option<u32>,
}

impl Hello {
    /// What this node says.
    pub fn new(cluster: ClusterId, member: Member) -> Self {
        Self { v: VERSION, cluster, member, yours: None }
    }
}

/// Who answers at an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HandshakeOutcome {
    /// A db node of our cluster.
    Member(Member),
    /// A db node of our cluster, who knows of a later life of ours.
    Later(Member),
    /// A db node of another cluster.
    Foreign,
    /// No db node of our version.
    Stranger,
}

/// Asks who is there, for a second at most. A db node says who asks.
pub async fn greet(
    peer: &Peer,
    cluster: ClusterId,
    me: Option<Member>,
) -> Result<HandshakeOutcome, PeerError> {
    let question = async {
        let path = me.map_or(PATH.into(), |me| format!("{PATH}?from={}", me.id));
        let answer = peer.call(Request::get(path).body(Body::empty()).expect("a plain path")).await?;
        let status = answer.status();
        let bytes = Limited::new(answer.into_body(), MAX_BYTES).collect().await;
        let bytes = bytes.map(|bytes| bytes.to_bytes()).unwrap_or_default();
        let problem = serde_json::from_slice::<Problem>(&bytes).ok();
        let is_plain = problem.as_ref().is_some_and(|problem| problem.code == TLS_ONLY);
        if is_plain || status == StatusCode::UNAUTHORIZED || status == StatusCode::FORBIDDEN {
            let address = peer.address().unwrap_or("a node of this process").into();
            let why = problem.map_or(status.to_string(), |problem| problem.detail);
            return Err(PeerError::Silent { address, why });
        }
        let hello = serde_json::from_slice::<Hello>(&bytes).ok().filter(|_| status.is_success());
        Ok(match hello.filter(|hello| hello.v == VERSION) {
            Some(hello) if hello.cluster != cluster => HandshakeOutcome::Foreign,
            Some(Hello { member, yours, .. }) if me.is_some_and(|me| yours > Some(me.generation)) => {
                HandshakeOutcome::Later(member)
            }
            Some(hello) => HandshakeOutcome::Member(hello.member),
            None => HandshakeOutcome::Stranger,
        })
    };
    tokio::time::timeout(PATIENCE, question).await.unwrap_or_else(|_| {
        let address = peer.address().unwrap_or("a node of this process").into();
        Err(PeerError::Silent { address, why: "it did not say who it is within a second".into() })
    })
}

/// Lets nobody of another cluster ask anything but who is there. People may leave the cluster unnamed, and db nodes may not:
/// what they say to each other is heard of those who name ours alone.
pub(crate) async fn require_same_cluster(
    State(cluster): State<ClusterId>,
    request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path();
    let same = match request.headers().get(CLUSTER) {
        Some(theirs) => path == PATH || theirs.as_bytes() == cluster.to_string().as_bytes(),
        None => !DB_ONLY.contains(&path),
    };
    if same {
        return next.run(request).await;
    }
    let detail = format!(
        "this db node is of the cluster {cluster}: join one of your own, and name it in the header {CLUSTER}"
    );
    Problem::new(StatusCode::FORBIDDEN, OTHER_CLUSTER, detail).into_response()
}

#[doc(hidden)]
#[deprecated(note = "renamed to `HandshakeOutcome`")]
pub type Greeting = HandshakeOutcome;

#[cfg(test)]
mod tests {
    use super::*;
    use axum::{Router, middleware, routing::get};
    use dml_core::member::NodeId;

    #[tokio::test(start_paused = true)]
    async fn only_db_nodes_of_our_version_and_cluster_are_heard() {
        let golden = concat!(
            r#"{"v":4,"cluster":"8542b9b0beb631a7b77f6146fb68ae353574cb4558c15658a3a71a1dc51754f6","#,
            r#""id":"db-00000000002a","address":"10.0.0.1:7301","generation":3}"#
        );
        let member = Member { id: NodeId::new(42), address: ([10, 0, 0, 1], 7301).into(), generation: 3 };
        let ours = ClusterId::default();
        assert_eq!(serde_json::to_string(&Hello::new(ours, member)).expect("plain fields"), golden);
        let says = async |text: String| {
            let peer = Peer::router(Router::new().route(PATH, get(async move || text)));
            greet(&peer, ours, None).await.expect("an answer")
        };
        assert_eq!(says(golden.into()).await, HandshakeOutcome::Member(member));
        let others = ClusterId::named("others").to_string();
        assert_eq!(says(golden.replace(&ours.to_string(), &others)).await, HandshakeOutcome::Foreign);
        assert_eq!(says(golden.replace("\"v\":4", "\"v\":5")).await, HandshakeOutcome::Stranger);
        assert_eq!(says(format!("{golden}{}", " ".repeat(MAX_BYTES))).await, HandshakeOutcome::Stranger);
        assert_eq!(says("hello".into()).await, HandshakeOutcome::Stranger);
        // Only our own cluster can know of a later life of ours.
        let me = Member { id: NodeId::new(7), ..member };
        let says = async |text: String| {
            let peer = Peer::router(Router::new().route(PATH, get(async move || text)));
            greet(&peer, ours, Some(me)).await.expect("an answer")
        };
        let later = golden.replace('}', ",\"yours\":4}");
        assert_eq!(says(later.replace(&ours.to_string(), &others)).await, HandshakeOutcome::Foreign);
        assert_eq!(says(later).await, HandshakeOutcome::Later(member));
        assert_eq!(
            greet(&Peer::router(Router::new()), ours, None).await.expect("an answer"),
            HandshakeOutcome::Stranger
        );
        let silent = Router::new().route(PATH, get(std::future::pending::<&str>));
        assert!(greet(&Peer::router(silent), ours, None).await.is_err());
    }

    #[tokio::test]
    async fn who_is_of_another_cluster_is_refused() {
        let ours = ClusterId::named("ours");
        let router = Router::new().route("/v1/ask", get(async || "yes")).route(PATH, get(async || "me"));
        let router =
            DB_ONLY.into_iter().fold(router, |router, path| router.route(path, get(async || "heard")));
        let peer = Peer::router(router.layer(middleware::from_fn_with_state(ours, require_same_cluster)));
        for (cluster, path, status) in [
            (Some(ours), "/v1/ask", 200),
            (None, "/v1/ask", 200),
            (Some(ClusterId::default()), "/v1/ask", 403),
            (Some(ClusterId::default()), PATH, 200),
            (Some(ours), "/v1/letters", 200),
            (None, "/v1/letters", 403),
            (Some(ours), "/v1/swim", 200),
            (None, "/v1/swim", 403),
        ] {
            let mut request = Request::get(path);
            if let Some(cluster) = cluster {
                request = request.header(CLUSTER, cluster.to_string());
            }
            let answer = peer.call(request.body(Body::empty()).expect("a plain path")).await;
            assert_eq!(answer.expect("an answer").status(), status, "{cluster:?} {path}");
        }
    }
}
