//! The declaration of operations, from which the router, the authorization and the OpenAPI document are derived.

mod builder;
pub(super) mod content;
mod document;

use std::collections::BTreeMap;

use axum::{handler::Handler, routing::MethodRouter};
use dml_net_protocol::{
    handlers::{self, ResponseFuture},
    permission::Permission,
};
use dml_net_services::Services;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Value, json};

use self::content::{Content, JSON};
use super::extract::MAX_BODY_BYTES;

pub(super) use self::{builder::Operation, document::document};

/// A declared operation.
pub(super) struct Route {
    method: &'static str,
    /// In the router's syntax, where `{*name}` may contain slashes.
    pub(super) path: &'static str,
    pub(super) permission: Permission,
    pub(super) handler: MethodRouter<Services>,
    pub(super) body_limit: usize,
    /// Set if the audit trail records every request, and not only refusals.
    pub(super) is_change: bool,
    description: Option<Value>,
}

/// Collects declarations.
#[derive(Default)]
pub(crate) struct Operations {
    routes: Vec<Route>,
    /// Set only to build the OpenAPI document, which would slow down every start of a worker.
    schemas: Option<SchemaGenerator>,
    tag: &'static str,
    path_parameters: BTreeMap<&'static str, Value>,
}

macro_rules! methods {
    ($($method:ident)*) => {$(
        /// Declares an operation with this HTTP method.
        pub(super) fn $method<T: 'static>(
            &mut self,
            path: &'static str,
            permission: Permission,
            handler: impl Handler<T, Services, Future = ResponseFuture>,
            summary: &str,
        ) -> Operation<'_> {
            self.add(stringify!($method), path, permission, handlers::$method(handler), summary)
        }
    )*};
}

impl Operations {
    methods!(get post put patch delete);

    /// Returns the operations of `declare`, without descriptions.
    pub(super) fn routes(declare: fn(&mut Self)) -> Vec<Route> {
        let mut operations = Self::default();
        declare(&mut operations);
        operations.routes
    }

    /// Declares operations that the reference lists under the heading `tag`.
    pub(super) fn group(&mut self, tag: &'static str, declare: fn(&mut Self)) {
        self.tag = tag;
        self.path_parameters.clear();
        self.path_parameter(
            "id",
            content::text(),
            "An ID, an ID prefix of at least eight hex digits, or a name.",
        );
        declare(self);
    }

    /// Describes a path parameter for the following operations of the group.
    pub(super) fn path_parameter(&mut self, name: &'static str, schema: Value, description: &str) {
        self.path_parameters.insert(name, builder::parameter("path", name, schema, description));
    }

    /// Returns a JSON body with the schema of `T`.
    pub(super) fn json_body<T: JsonSchema>(&mut self) -> Content {
        (JSON, self.schemas.as_mut().map_or(Value::Null, |schemas| schemas.subschema_for::<T>().to_value()))
    }

    fn add(
        &mut self,
        method: &'static str,
        path: &'static str,
        permission: Permission,
        handler: MethodRouter<Services>,
        summary: &str,
    ) -> Operation<'_> {
        let description = self.schemas.is_some().then(|| self.describe(method, path, permission, summary));
        self.routes.push(Route {
            method,
            path,
            permission,
            handler,
            body_limit: MAX_BODY_BYTES,
            is_change: method != "get" && matches!(permission, Permission::Write | Permission::Admin),
            description,
        });
        Operation(self)
    }

    fn describe(&self, method: &str, path: &str, permission: Permission, summary: &str) -> Value {
        let mut id = method.to_string();
        let mut parameters = Vec::new();
        for segment in path.split('/').filter(|segment| !matches!(*segment, "" | "v1")) {
            let name = segment.trim_matches(['{', '*', '}']);
            id = format!("{id}_{}", name.replace(|c: char| !c.is_alphanumeric(), "_"));
            if name != segment {
                parameters.extend(self.path_parameters.get(name));
            }
        }
        let scope = match permission {
            Permission::Read | Permission::Online => Some("read"),
            Permission::Write => Some("write"),
            Permission::Admin => Some("admin"),
            Permission::Public | Permission::ByMethod | Permission::DbNode | Permission::Worker => None,
        };
        json!({
            "operationId": id,
            "summary": summary,
            "tags": [self.tag],
            "x-scope": scope,
            "parameters": parameters,
            "responses": { "default": { "$ref": "#/components/responses/Problem" } },
        })
    }
}
