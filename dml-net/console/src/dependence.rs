//! The page that shows how a model's mean prediction depends on one feature.

use axum::{
    extract::{Extension, Path},
    http::StatusCode,
    response::IntoResponse,
};
use dml_compute::model::PartialDependence;
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{routes::escape, view::DependenceQuery};
use maud::{Markup, html};
use serde::Deserialize;
use serde_json::Value as Json;

use crate::{
    dataset_detail::cell,
    extract::LenientQuery,
    format,
    layout::{self, Layout, PageResult},
    upload,
};

/// Maximum number of features in a drop-down list. With more, the name is typed.
const MAX_LISTED_FEATURES: usize = 200;

#[derive(Default, Deserialize)]
pub(super) struct PageQuery {
    feature: Option<String>,
    class: Option<String>,
    dataset: Option<String>,
}

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(id): Path<String>,
    LenientQuery(chosen): LenientQuery<PageQuery>,
) -> PageResult {
    let model = client.model(&id).await.map_err(layout.error_page())?;
    let mut query = DependenceQuery::default();
    query.feature = chosen.feature.filter(|name| !name.is_empty());
    query.dataset = chosen.dataset.filter(|name| !name.is_empty());
    // The form stays after a refusal, so that another dataset can replace a deleted one.
    let (view, problem) = match client.partial_dependence(&id, &query).await {
        Ok(view) => (Some(view), None),
        Err(ClientError::Problem(problem)) => (None, Some(problem)),
        Err(error) => return Err(layout.error_page()(error)),
    };
    let features = view.as_ref().map(|view| view.features.as_slice()).unwrap_or_default();
    let feature = view.as_ref().map(|view| &view.dependence.feature).or(query.feature.as_ref());
    let classes = view.as_ref().map(|view| view.dependence.classes.as_slice()).unwrap_or_default();
    let wanted = chosen.class.as_ref().or(model.positive.as_ref());
    let output = classes.iter().position(|class| Some(class) == wanted).unwrap_or(0);
    let quantity = match classes.get(output) {
        Some(class) => format!("Mean probability of {class}"),
        None => format!("Mean predicted {}", model.target),
    };
    let path = format!("models/{}", escape(&id));
    let main = html! {
        h1 { "Partial dependence" }
        p { "Model " a href=(path) { (model.name) } }
        form #dependence action={ (path) "/dependence" } {
            div.fields {
                label { "Feature"
                    @if (1..=MAX_LISTED_FEATURES).contains(&features.len()) { (select("feature", features, feature)) }
                    @else { input type="text" name="feature" value=[feature] placeholder="The most important one"; }
                }
                @if !classes.is_empty() { label { "Class" (select("class", classes, classes.get(output))) } }
                label { "Dataset" input type="text" name="dataset" value=[query.dataset.as_ref()] placeholder="The training dataset"; }
            }
            button { "Show" }
        }
        @if let Some(problem) = &problem { (layout::alert(problem)) }
        @if let Some(view) = &view {
            (result(&view.dependence, output, &quantity))
            (upload::notes("Diagnostics", &view.notes))
        }
    };
    let status = problem.and_then(|problem| StatusCode::from_u16(problem.status).ok()).unwrap_or_default();
    Ok((status, layout.page("Partial dependence", main)).into_response())
}

fn select(name: &str, choices: &[String], selected: Option<&String>) -> Markup {
    html! { select name=(name) { @for choice in choices { option value=(choice) selected[Some(choice) == selected] { (choice) } } } }
}

/// Renders the means of one output as a table, and for a numeric feature also as a line.
fn result(dependence: &PartialDependence, output: usize, quantity: &str) -> Markup {
    let PartialDependence { feature, values, rows, .. } = dependence;
    if values.is_empty() {
        return html! { p.notice { "The sampled rows have no values of " (feature) ". Choose another feature or dataset." } };
    }
    let means: Vec<f64> = dependence.means.iter().map(|means| means[output]).collect();
    let scale = Scale::of(&means);
    let numbers: Vec<f64> = values.iter().filter_map(Json::as_f64).collect();
    let title = format!("{quantity} by {feature}");
    html! {
        h2 { (title) }
        p.muted { "Each mean is over " (format::counted(*rows, "row")) @if let Some(weight) = &dependence.weight { ", weighted by " (weight) }
            ", with the feature set to one value in all of them. It describes the model, "
            "not a causal effect, and correlated features can make such rows unrealistic." }
        @if numbers.len() > 1 { (line_chart(&numbers, &means, &title)) }
        div.wide tabindex="0" { table {
            thead { tr { th.number[!numbers.is_empty()] scope="col" { (feature) } th.number scope="col" { (quantity) } td {} } }
            tbody {
                @for (value, mean) in values.iter().zip(&means) {
                    tr {
                        (cell(value)) td.number { (format::number(*mean)) }
                        td { svg.interval viewBox="-4 0 108 12" width="108" height="12" aria-hidden="true" { circle cx=(scale.percent(*mean)) cy="6" r="4" {} } }
                    }
                }
            }
        } }
    }
}

fn line_chart(values: &[f64], means: &[f64], title: &str) -> Markup {
    let x = Scale::of(values);
    let y = Scale::of(means);
    let point = |(value, mean): (&f64, &f64)| format!("{},{}", x.percent(*value), 100.0 - y.percent(*mean));
    let points: Vec<String> = values.iter().zip(means).map(point).collect();
    html! {
        div.dependence {
            div.vertical { span { (format::number(y.max)) } span { (format::number(y.min)) } }
            svg viewBox="0 0 100 100" preserveAspectRatio="none" role="img" aria-label=(title) { polyline points=(points.join(" ")) {} }
            div.horizontal { span { (format::number(x.min)) } span { (format::number(x.max)) } }
        }
    }
}

/// The range of an axis.
struct Scale {
    min: f64,
    max: f64,
}

impl Scale {
    fn of(values: &[f64]) -> Self {
        let min = values.iter().copied().fold(f64::INFINITY, f64::min);
        Self { min, max: values.iter().copied().fold(min, f64::max) }
    }

    fn percent(&self, value: f64) -> f64 {
        if self.max > self.min { 100.0 * (value - self.min) / (self.max - self.min) } else { 50.0 }
    }
}
