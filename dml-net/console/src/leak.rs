//! A suspected leak: the verdict that it replaces, and the button that trains without its columns.

use axum::extract::{Extension, Path};
use dml_net_client::Client;
use dml_net_protocol::{
    leaderboard::{leak_verdict, suspected_leak, unsuspected_features},
    view::{Note, TrainingRequest, TrainingView},
};
use maud::{Markup, html};

use crate::{
    layout::{Layout, PageResult, redirect},
    names,
};

/// Renders the text that replaces a verdict.
pub(super) fn verdict(leak: &Note, target: &str) -> Markup {
    html! { p.verdict.attention { (leak_verdict(leak, target)) } }
}

/// Renders the button that trains without the suspects, if there are any and other features remain.
pub(super) fn retrain_button(training: &TrainingView) -> Markup {
    let leak = suspected_leak(training).filter(|_| unsuspected_features(training).is_some());
    html! {
        @if let Some(leak) = leak {
            form method="post" action={ "trainings/" (training.id) "/without-leaks" } {
                button { "Train without " @if leak.columns.len() == 1 { "this column" } @else { "these columns" } }
            }
        }
    }
}

/// Renders the panels that register and deploy a model. Those of a suspect model are folded.
pub(super) fn publish_panels(is_suspect: bool, panels: &Markup) -> Markup {
    let panels = html! { div.panels.publish { (panels) } };
    html! {
        @if is_suspect { details { summary { "Register or deploy anyway" } (panels) } } @else { (panels) }
    }
}

/// Repeats a training without its suspects, and redirects to the new one.
pub(super) async fn retrain(
    Extension(client): Extension<Client>,
    layout: Layout,
    Path(id): Path<String>,
) -> PageResult {
    let training = client.get_training(&id).await.map_err(layout.error_page())?;
    let id = training.id.to_string();
    let Some(features) = unsuspected_features(&training) else {
        return Ok(redirect(&layout, &format!("trainings/{id}")));
    };
    let mut request = client.get_training_request(&id).await.map_err(layout.error_page())?;
    request.name = request.name.filter(|name| names::is_own(name));
    restrict_features(&mut request, features);
    let created = client.create_training(&request).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &format!("trainings/{}", created.id)))
}

/// Sets the features of a request, and removes the settings of its other features.
fn restrict_features(request: &mut TrainingRequest, features: Vec<String>) {
    let is_kept = |column: &str| features.iter().any(|feature| feature == column);
    request.options.monotone.retain(|column, _| is_kept(column));
    request.options.text.retain(|column| is_kept(column));
    for model in &mut request.models {
        model.params.0.retain(|name, _| name.strip_prefix("monotone.").is_none_or(is_kept));
    }
    request.options.features = Some(features);
}
