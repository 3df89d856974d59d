//! The operations on the model registry.

use dml_net_protocol::view::{
    AliasView, AnnotationChange, ModelVersionView, NamedVersion, NewAlias, NewModelVersion, Page,
    RegisteredModelView,
};

use crate::api::operations::{
    Operation, Operations,
    content::{FILE, binary, expected_version, strings, text, version_number},
};

const CHANGED: &str = "The change was made.";

pub(super) fn declare(api: &mut Operations) {
    names(api);
    versions(api);
    aliases(api);
}

/// Starts an operation on one registered model.
fn operation<'a>(
    api: &'a mut Operations,
    method: &'static str,
    path: &'static str,
    summary: &str,
) -> Operation<'a> {
    let name = "The registered model's name. `OWNER:NAME` selects another owner's model.";
    let mut operation = api.operation(method, path, summary).path("name", text(), name);
    if path.contains("{alias}") {
        operation = operation.path("alias", text(), "The alias, such as `champion`.");
    }
    if method == "get" { operation.stale_option() } else { operation.idempotency_key() }
}

fn names(api: &mut Operations) {
    let page = api.json_body::<Page<RegisteredModelView>>();
    api.operation("get", "/v1/registry", "Lists registered models in name order")
        .name_filter()
        .stale_option()
        .paging()
        .response("200", "One page of results.", [page]);
    let path = "/v1/registry/{name}";
    let view = api.json_body::<RegisteredModelView>();
    operation(api, "get", path, "Shows a registered model").response(
        "200",
        "The model with its aliases and its newest version.",
        [view],
    );
    let change = api.json_body::<AnnotationChange>();
    operation(api, "patch", path, "Changes the description and tags of a registered model")
        .request_body([change])
        .response("204", CHANGED, []);
    operation(api, "delete", path, "Permanently removes a registered model with all its versions")
        .description("Fails with 409 while an alias points to one of them.")
        .response("204", "The model was removed.", []);
    for (method, summary) in [
        ("put", "Lets another owner read and use a registered model"),
        ("delete", "Revokes another owner's access to a registered model"),
    ] {
        operation(api, method, "/v1/registry/{name}/readers/{reader}", summary)
            .path("reader", text(), "An owner, or `*` for all.")
            .response("204", CHANGED, []);
    }
}

fn versions(api: &mut Operations) {
    let path = "/v1/registry/{name}/versions";
    let new = api.json_body::<NewModelVersion>();
    let created = api.json_body::<NamedVersion>();
    operation(api, "post", path, "Registers a model as the next version of a name")
        .description(
            "The model is copied, so the version outlives its training. The body either names a model in JSON, or is \
             a model file in the native format or in ONNX. Only a file takes the query parameters. Without a majority \
             of the db nodes, this and every other change to the registry fails with 503 `no-quorum`.",
        )
        .query("description", text(), "The version's description.")
        .query("tag", strings(), "A tag, as `KEY=VALUE`. Repeatable.")
        .query("expect", expected_version(), "Fail with 409 unless this is the newest version. 0 requires a new name.")
        .request_body([new, (FILE, binary())])
        .response("201", "The new version.", [created]);
    let page = api.json_body::<Page<ModelVersionView>>();
    operation(api, "get", path, "Lists the versions of a registered model, newest first").paging().response(
        "200",
        "One page of results.",
        [page],
    );
    let path = "/v1/registry/{name}/versions/{version}";
    let view = api.json_body::<ModelVersionView>();
    operation(api, "get", path, "Shows a version with its lineage")
        .path("version", text(), "A version number, an alias or `latest`.")
        .response("200", "The version.", [view]);
    let change = api.json_body::<AnnotationChange>();
    operation(api, "patch", path, "Changes the description and tags of a version")
        .path("version", version_number(), "The version number.")
        .request_body([change])
        .response("204", CHANGED, []);
    operation(api, "delete", path, "Permanently removes a version")
        .description("Fails with 409 while an alias points to it.")
        .path("version", version_number(), "The version number.")
        .response("204", "The version was removed.", []);
}

fn aliases(api: &mut Operations) {
    let page = api.json_body::<Page<AliasView>>();
    operation(api, "get", "/v1/registry/{name}/aliases", "Lists the aliases of a registered model").response(
        "200",
        "All aliases with their histories, including removed ones.",
        [page],
    );
    let path = "/v1/registry/{name}/aliases/{alias}";
    let view = api.json_body::<AliasView>();
    operation(api, "get", path, "Shows an alias").response(
        "200",
        "The alias with its history. A removed alias has no version.",
        [view],
    );
    let new = api.json_body::<NewAlias>();
    let target = api.json_body::<NamedVersion>();
    operation(api, "put", path, "Points an alias to a version").request_body([new]).response(
        "200",
        "The version that the alias now points to.",
        [target.clone()],
    );
    operation(api, "delete", path, "Removes an alias, and keeps its history").response(
        "204",
        "The alias was removed.",
        [],
    );
    let path = "/v1/registry/{name}/aliases/{alias}/rollback";
    operation(api, "post", path, "Moves an alias back to its previous version")
        .description("Each further rollback goes one step further back.")
        .response("200", "The version that the alias now points to.", [target]);
}
