//! An identity provider that signs in no one. A worker has the routes for signing in only if it has a provider.

use axum::{Json, Router, routing::get};
use dml::net::transport::oidc::IdentityProvider;
use serde_json::json;

pub(super) async fn start() -> IdentityProvider {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    // One document serves as the metadata and as the key set.
    let document = json!({
        "issuer": url, "jwks_uri": format!("{url}/keys"), "keys": [],
        "authorization_endpoint": format!("{url}/authorize"), "token_endpoint": format!("{url}/token"),
    });
    let router = Router::new().route("/{*path}", get(move || std::future::ready(Json(document.clone()))));
    tokio::spawn(async move { axum::serve(listener, router).await });
    let settings = format!(
        "issuer = '{url}'\nconsole_url = '{url}'\nclient_id = 'dml'\n\
         groups = [{{ name = 'staff', owner = 'staff', scope = 'read' }}]"
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), settings).unwrap();
    IdentityProvider::load(file.path()).unwrap()
}
