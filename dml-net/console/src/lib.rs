//! The web console, served by every worker. It is an in-process client of the REST API, so it can show and do only
//! what the API allows.
//!
//! Pages are rendered on the worker and work without JavaScript. One small script adds live updates (`live`), tabs
//! and upload progress. No assets come from other origins, and the Content Security Policy enforces this (`layout`).

mod annotations;
mod audit;
mod bulk;
mod cluster;
mod coefficients;
mod column_roles;
mod compare;
mod contributions;
mod dataset_detail;
mod datasets;
mod dependence;
mod deployments;
mod experiments;
mod extract;
mod fields;
mod file_upload;
mod files;
mod forecast;
mod format;
mod health;
mod jobs;
mod layout;
mod leaderboard;
mod leak;
mod ledger;
mod list;
mod live;
pub mod login;
mod logs;
mod machines;
mod model_comparison;
mod model_version;
mod models;
mod names;
mod navigation;
mod overview;
mod pager;
mod predict;
mod prediction_order;
mod prediction_results;
mod predictions;
mod preview;
mod reference;
mod registration;
mod registry;
pub mod report;
mod retype;
mod segments;
mod sharing;
mod space;
mod studies;
mod tabs;
mod tasks;
mod threshold;
mod training_form;
mod trainings;
mod try_it;
mod upload;
mod usage;
mod verdict;
mod welcome;
mod workflows;

use axum::{
    Extension, Router,
    http::header,
    middleware,
    response::{IntoResponse, Response},
};
use dml_net_protocol::{
    handlers::{get, post},
    permission::Permission,
};

/// Returns the console's routes, by the permission that they need. Each request must have a `Client` for its user as an
/// extension. Pages stream live updates, and enforce time limits, until the worker stops.
pub fn routers(stopping: live::Stopping) -> [(Permission, Router); 3] {
    // Predicting a row needs no more rights here than through the API.
    let try_model = Router::new().route("/models/{id}", get(models::page).merge(post(models::predict_row)));
    let try_model = try_model.merge(deployments::query::router());
    let logs = Router::new()
        .route("/logs", get(logs::page))
        .route("/audit", get(audit::page))
        .route("/cluster/invite", post(machines::invite))
        .route("/cluster/remove", post(machines::remove))
        .route("/usage/quota", post(space::set_quota));
    let pages = pages().layer(Extension(stopping.clone()));
    let live = middleware::from_fn_with_state(stopping, live::follow);
    [(Permission::ByMethod, pages), (Permission::Read, try_model), (Permission::Admin, logs)]
        .map(|(permission, router)| (permission, router.layer(live.clone())))
}

fn pages() -> Router {
    Router::new()
        .route("/", get(overview::page))
        .route("/example", post(welcome::add_example))
        .route("/datasets", get(datasets::list).merge(post(upload::submit)))
        .route("/datasets/{id}", get(dataset_detail::page))
        .route("/datasets/{id}/delete", post(datasets::delete))
        .route("/datasets/{id}/retype", post(retype::submit))
        .route("/preview", post(preview::fragment))
        .route("/train", get(training_form::page).merge(post(training_form::submit_training)))
        .route("/train/features", post(training_form::apply_feature_set))
        .route("/forecast", get(training_form::forecast::page).merge(post(training_form::forecast::submit)))
        .route("/tune", get(training_form::tuning_page).merge(post(training_form::submit_study)))
        .route("/studies", get(studies::list))
        .route("/studies/{id}", get(studies::page))
        .route("/studies/{id}/plot.svg", get(studies::plot))
        .route("/studies/{id}/cancel", post(studies::cancel))
        .route("/studies/{id}/delete", post(studies::delete))
        .route("/trainings", get(trainings::list))
        .route("/compare", get(compare::page))
        .route("/compare/plot.svg", get(compare::plot_svg))
        .route("/trainings/{id}", get(trainings::page))
        .route("/trainings/{id}/cancel", post(trainings::cancel))
        .route("/trainings/{id}/delete", post(trainings::delete))
        .route("/trainings/{id}/rerun", get(training_form::rerun_page))
        .route("/trainings/{id}/without-leaks", post(leak::retrain))
        .route("/models", get(models::list))
        .route("/models/{id}/compare", get(model_comparison::page))
        .route("/models/{id}/dependence", get(dependence::page))
        .route("/models/{id}/plot.svg", get(models::plot))
        .route("/models/{id}/threshold", post(threshold::submit))
        .route("/predictions", get(predictions::list).merge(post(predictions::create)))
        .route("/predictions/{id}", get(predictions::page))
        .route("/predictions/{id}/delete", post(predictions::delete))
        .route("/bulk/{collection}", post(bulk::submit))
        .route("/annotations/{collection}/{id}", post(annotations::submit))
        .route("/sharing/{collection}/{id}/readers", post(sharing::submit))
        .merge(predict::router())
        .merge(experiments::router())
        .merge(files::router())
        .merge(registry::router())
        .merge(deployments::router())
        .merge(tasks::router())
        .merge(workflows::router())
        .route("/alerts", get(health::page))
        .route("/jobs", get(jobs::page))
        .route("/jobs/{id}", get(jobs::timeline::page))
        .route("/cluster", get(cluster::page))
        .route("/usage", get(space::page))
        .route("/docs", get(reference::page))
        .route("/console.css", get(async || static_asset("text/css", include_str!("console.css"))))
        .route("/pages.css", get(async || static_asset("text/css", include_str!("pages.css"))))
        .route("/console.js", get(async || static_asset("text/javascript", include_str!("console.js"))))
        .route("/preview.css", get(async || static_asset("text/css", include_str!("preview/preview.css"))))
        .route("/upload.js", get(async || static_asset("text/javascript", include_str!("upload.js"))))
        .route("/console.svg", get(async || static_asset("image/svg+xml", include_str!("console.svg"))))
}

fn static_asset(content_type: &'static str, text: &'static str) -> Response {
    ([(header::CONTENT_TYPE, content_type), (header::CACHE_CONTROL, "no-cache")], text).into_response()
}
