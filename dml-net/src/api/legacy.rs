//! Stand-ins for declarations and handlers that are not converted yet.

use axum::{extract::FromRequestParts, http::request::Parts};
use dml_net_protocol::{permission::Permission, problem::Problem};

use super::{
    call::Call,
    operations::{Operation, Operations},
};
use crate::services::{Context, Requester, Services};

impl Operations {
    pub(super) fn operation(&mut self, _: &str, path: &'static str, summary: &str) -> Operation<'_> {
        self.get(path, Permission::Admin, async || (), summary)
    }
    pub(super) fn list<T>(&mut self, _: &str, _: &str) {}
    pub(super) fn annotated_list<T>(&mut self, _: &str, _: &str) {}
    pub(super) fn show<T>(&mut self, _: &str, _: &str) {}
    pub(super) fn events(&mut self, _: &str, _: &str) {}
    pub(super) fn legacy_delete(&mut self, _: &str, _: &str) {}
}

impl Operation<'_> {
    pub(super) fn path(self, _: &str, _: serde_json::Value, _: &str) -> Self {
        self
    }
}

impl FromRequestParts<Services> for Context {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, services: &Services) -> Result<Self, Problem> {
        let Call(_, user) = Call::from_request_parts(parts, services).await?;
        services.authorize(&user, dml_core::Scope::Read)
    }
}

impl FromRequestParts<Services> for Requester {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, services: &Services) -> Result<Self, Problem> {
        let Call(_, user) = Call::from_request_parts(parts, services).await?;
        Ok(user)
    }
}
