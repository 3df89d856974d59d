//! The operations on descriptions and tags.

use dml_net_protocol::view::{AnnotationChange, Annotations, Collection};

use crate::api::operations::Operations;

pub(super) fn declare(api: &mut Operations) {
    let path = "/v1/annotations/{collection}/{id}";
    let (_, collection) = api.json_body::<Collection>();
    let annotations = api.json_body::<Annotations>();
    api.operation("get", path, "Shows the description and tags of a resource")
        .path("collection", collection.clone(), "The type of resource.")
        .response("200", "The description and tags, which may be empty.", [annotations]);
    let change = api.json_body::<AnnotationChange>();
    api.operation("patch", path, "Changes the description and tags of a resource")
        .description("Whatever the request does not mention stays as it is.")
        .path("collection", collection, "The type of resource.")
        .idempotency_key()
        .request_body([change])
        .response("204", "The change was made.", []);
}
