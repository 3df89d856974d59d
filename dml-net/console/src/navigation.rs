//! The navigation: a sidebar of grouped links, which folds into a menu on a narrow screen.

use dml_net_protocol::view::UserView;
use maud::{Markup, html};

use crate::login::account_menu;

/// The heading of each group, and the path and label of its links, in the order of the job.
const GROUPS: [(&str, &[(&str, &str)]); 5] = [
    ("", &[("", "Overview")]),
    ("Data", &[("datasets", "Datasets"), ("files", "Files")]),
    (
        "Training",
        &[
            ("trainings", "Trainings"),
            ("studies", "Studies"),
            ("experiments", "Experiments"),
            ("models", "Models"),
            ("registry", "Registry"),
        ],
    ),
    ("Serving", &[("predict", "Predict"), ("deployments", "Deployments")]),
    ("Automation", &[("workflows", "Workflows")]),
];

/// The operators' pages, which are folded unless one of them is shown.
const OPERATIONS: &[(&str, &str)] = &[
    ("alerts", "Health"),
    ("cluster", "Cluster"),
    ("jobs", "Jobs"),
    ("usage", "Usage"),
    ("logs", "Logs"),
    ("audit", "Audit trail"),
    ("docs", "API"),
];

/// Returns the path of the link to which the page at `path` belongs.
pub(super) fn section_of(path: &str) -> &str {
    let mut segments = path.split('/').skip(1);
    match segments.next().unwrap_or_default() {
        "train" | "forecast" | "compare" => "trainings",
        "tune" => "studies",
        "example" => "datasets",
        "predictions" | "tasks" => "predict",
        "runs" => "workflows",
        "bulk" | "annotations" => match segments.next().unwrap_or_default() {
            "predictions" | "tasks" => "predict",
            collection => collection,
        },
        section => section,
    }
}

/// Renders the header of every page. `base` is the path of the overview page.
pub(super) fn header(base: &str, section: &str, user: Option<&UserView>) -> Markup {
    let render = |links: &[(&str, &str)]| {
        html! {
            @for (path, label) in links {
                a href={ (base) (path) } aria-current=[(*path == section).then_some("page")] { (label) }
            }
        }
    };
    html! {
        header {
            a.brand href=(base) { img src="console.svg" alt="" width="22" height="22"; "DML" }
            // The menu is a popover, so it opens and closes without a script. On a wide screen it is always shown.
            button.secondary.menu popovertarget="menu" { "Menu" }
            nav #menu popover aria-label="Sections" {
                @for (heading, links) in GROUPS {
                    div role="group" aria-label=[Some(heading).filter(|heading| !heading.is_empty())] {
                        @if !heading.is_empty() { span aria-hidden="true" { (heading) } }
                        (render(links))
                    }
                }
                details open[OPERATIONS.iter().any(|(path, _)| *path == section)] {
                    summary { "Operations" }
                    div role="group" aria-label="Operations" { (render(OPERATIONS)) }
                }
                a.button href={ (base) "#upload" } { "Upload dataset" }
                @if let Some(user) = user { (account_menu(user)) }
            }
        }
    }
}

/// Renders the link from a page back to the list of its section.
pub(super) fn breadcrumb(section: &str) -> Markup {
    let link =
        GROUPS.iter().flat_map(|(_, links)| *links).chain(OPERATIONS).find(|(path, _)| *path == section);
    html! { @if let Some((path, label)) = link { nav.breadcrumb aria-label="Breadcrumb" { a href=(path) { (label) } " /" } } }
}
