//! The Open Inference Protocol, version 2, over HTTP, as KServe and Triton speak it. A deployment is one of its
//! models.

pub(crate) mod errors;
pub(crate) mod metadata;
mod native;
mod path;
mod request;
mod response;

use axum::{extract::Request, response::Response};
use dml_compute::{model::CategoryReport, table::Note};
use dml_net_protocol::problem::Problem;
use dml_net_services::inference::{InferenceOptions, Target};

use self::{path::ModelPath, request::json_length, response::ResponseForm};
use super::{body, finish, tensors::Strings};
use crate::api::{call::Call, extract::PathParams, table_query::TableQuery};

pub(crate) async fn infer(
    Call(services, user): Call,
    PathParams(path): PathParams<ModelPath>,
    query: TableQuery,
    request: Request,
) -> Result<Response, Problem> {
    query.allow_only(&[])?;
    let deployed = services.inference().deployment(&user, &path.name, path.version()?).await?;
    finish(&deployed, infer_on(&deployed.target, path.name, request).await)
}

/// The content type is ignored, because `tritonclient` sends none.
async fn infer_on(target: &Target, name: String, request: Request) -> Result<Response, Problem> {
    let json_length = json_length(request.headers())?;
    let (body, offload) = body::receive(request).await?;
    let decode = move |target: &Target| {
        let signature = target.signature();
        let strings = if signature.takes_images { Strings::Base64 } else { Strings::Text };
        let mut notes = Vec::new();
        let (inputs, mut form) = request::parse(&body, json_length, strings)?;
        // Without an example, a Python model's outputs are unknown until it has run.
        if !signature.is_python() || signature.python_output.is_some() {
            form.check(&native::outputs(signature))?;
        }
        let queries = native::to_queries(signature, inputs, &mut notes)?;
        target.identify_request(&mut form.id, queries.count(), &mut notes);
        Ok((queries, (form, notes)))
    };
    let encode = move |target: &Target,
                       (form, mut notes): (ResponseForm, Vec<Note>),
                       predicted,
                       unseen: CategoryReport| {
        notes.extend(unseen.notes());
        notes.extend_from_slice(target.routing_notes());
        target.record_warnings(&notes);
        if target.signature().is_python() {
            form.check(&native::outputs(target.signature()))?;
        }
        let classes = native::classes(target.signature());
        form.respond(
            name,
            target.numbers(),
            native::to_tensors(predicted, target.signature())?,
            classes,
            &notes,
        )
    };
    target
        .predict(offload, InferenceOptions { checks_categories: true, ..Default::default() }, decode, encode)
        .await
}
