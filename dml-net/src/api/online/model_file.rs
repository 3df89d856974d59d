//! The form that carries a model file and the rows to predict with it.

use axum::{
    body::{Body, Bytes},
    extract::{FromRequest, Multipart, Request, multipart::MultipartError},
    http::{HeaderMap, StatusCode},
    response::Response,
};
use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;
use dml_net_transport::memory::{Reservation, parsed_json_bytes};
use dml_net_worker::serving::loaded_bytes;

use super::{
    predict::{PARAMETERS, predict_rows},
    rows::{RowsBody, request_format},
};
use crate::api::{call::Call, negotiation::negotiate_format, table_query::TableQuery};

/// Maximum size of the form. It fits a forest of the default size.
pub(crate) const MAX_FORM_BYTES: usize = 192 << 20;

pub(crate) async fn predict(
    Call(services, user): Call,
    query: TableQuery,
    headers: HeaderMap,
    request: Request,
) -> Result<Response, Problem> {
    let form = PredictionForm::receive(request).await?;
    let input_format = request_format(&form.rows_headers)?;
    let output_format = negotiate_format(&headers, input_format)?;
    let bytes = loaded_bytes(&form.model) + parsed_json_bytes(&form.rows);
    Reservation::of_request().grow_to(bytes).await?;
    let target = services.inference().model_file(&user, form.model).await?;
    query.deny_unknown(PARAMETERS)?;
    let rows = RowsBody::receive(input_format, &query, Request::new(Body::from(form.rows))).await?;
    predict_rows(&target, &query, rows, output_format).await
}

/// The fields `model` and `rows` of a multipart form.
struct PredictionForm {
    model: Bytes,
    rows: Bytes,
    rows_headers: HeaderMap,
}

impl PredictionForm {
    async fn receive(request: Request) -> Result<Self, Problem> {
        let mut multipart =
            Multipart::from_request(request, &()).await.map_err(|error| bad_form(&error.body_text()))?;
        let mut model = None;
        let mut rows = None;
        while let Some(field) = multipart.next_field().await.map_err(unreadable)? {
            let name = field.name().map(str::to_owned);
            let headers = field.headers().clone();
            let content = field.bytes().await.map_err(unreadable)?;
            match name.as_deref() {
                Some("model") => model = Some(content),
                Some("rows") => rows = Some((content, headers)),
                _ => return Err(bad_form("it has another field")),
            }
        }
        let model = model.ok_or_else(|| bad_form("the model is missing"))?;
        let (rows, rows_headers) = rows.ok_or_else(|| bad_form("the rows are missing"))?;
        Ok(Self { model, rows, rows_headers })
    }
}

fn bad_form(why: &str) -> Problem {
    let detail = format!("expected a multipart form with the fields 'model' and 'rows': {why}");
    Problem::of(ErrorCode::BadForm, detail)
}

fn unreadable(error: MultipartError) -> Problem {
    if error.status() != StatusCode::PAYLOAD_TOO_LARGE {
        return bad_form(&error.body_text());
    }
    let detail = format!(
        "the model and the rows exceed {} MiB: send fewer rows, or predict with `dml predict MODEL.dml`",
        MAX_FORM_BYTES >> 20
    );
    Problem::of(ErrorCode::BodyTooLarge, detail)
}
