//! `dml audit`: lists changes and refused requests.

use comfy_table::Cell;
use dml_net::{protocol::format::utc_time, view::AuditQuery};

use crate::cli::{connect::Session, error::CliError, listing};

pub(crate) async fn run(session: &Session<'_>, query: AuditQuery) -> Result<(), CliError> {
    let page = session.client.audit(&query).await?;
    let headings = ["time", "owner", "user", "from", "action", "resource", "outcome", "details"];
    listing::show_page(session.console, &page, &headings, "no events match", |event| {
        let cells = [
            utc_time(event.time_ms),
            event.owner.clone().unwrap_or_default(),
            event.user.clone().unwrap_or_else(|| "unauthenticated".into()),
            format!("{} {}", event.via, event.address.as_deref().unwrap_or_default()),
            event.action.clone(),
            event.resource.clone().unwrap_or_default(),
            event.outcome.name().into(),
            event.remarks(),
        ];
        // Anyone can choose a resource's name, and a line break in it could pass for another event.
        cells.map(|text| Cell::new(text.replace(char::is_control, " ").trim_end())).into()
    })
}
