//! `dml prune`.

use comfy_table::Cell;
use dml_core::Digest;
use dml_net::view::{PruneRequest, PruneView};

use crate::cli::{
    args::PruneArgs,
    connect::Session,
    console::{Console, ago, count, counted, right_aligned, size},
    error::CliError,
    listing, progress,
};

pub(crate) async fn run(session: &Session<'_>, options: PruneArgs) -> Result<(), CliError> {
    let mut request = PruneRequest::new(options.older_than);
    request.dry_run = options.dry_run;
    request.all_owners = options.all_owners;
    let activity = if request.dry_run { "finding what is old and unused" } else { "pruning" };
    let spinner = progress::spinner(session.console, activity.into());
    let mut total = session.client.prune(&request).await?;
    let mut result = Ok(());
    while total.remaining > 0 && result.is_ok() {
        spinner.set_message(format!(
            "removed {} of {}",
            count(total.count),
            count(total.count + total.remaining)
        ));
        result = session.client.prune(&request).await.map(|next| add(&mut total, next));
    }
    drop(spinner);
    // What has been removed is shown even if the rest has failed.
    session.console.show(&total, || describe(session.console, &total))?;
    result?;
    if !request.all_owners {
        listing::note_other_owners(session, "add --all-owners").await;
    }
    Ok(())
}

fn add(total: &mut PruneView, next: PruneView) {
    total.items.extend(next.items);
    total.count += next.count;
    total.bytes += next.bytes;
    total.kept = next.kept;
    total.remaining = next.remaining;
}

fn describe(console: &Console, view: &PruneView) -> String {
    let mut table = console
        .table(&["type", "id", "name", "owner", "size", "last used"])
        .optional(&["owner", "last used"]);
    for item in &view.items {
        table.add_row([
            Cell::new(&item.kind),
            Cell::new(item.id.parse::<Digest>().map_or_else(|_| item.id.clone(), |id| id.short())),
            Cell::new(item.name.as_deref().unwrap_or_default()),
            Cell::new(&item.owner),
            right_aligned(item.bytes.map(size).unwrap_or_default()),
            Cell::new(ago(item.used_ms)),
        ]);
    }
    let mut lines = Vec::from_iter((!view.items.is_empty()).then(|| table.to_string()));
    let unlisted = view.count.saturating_sub(view.items.len() as u64);
    if unlisted > 0 {
        lines.push(format!("and {} more", count(unlisted)));
    }
    let verb = if view.dry_run { "would remove" } else { "removed" };
    lines.push(format!(
        "{verb} {}, with {} of datasets and files",
        counted(view.count, "item"),
        size(view.bytes)
    ));
    for kept in &view.kept {
        lines.push(format!("kept {}: {}", counted(kept.count, "old item"), kept.reason.description()));
    }
    lines.join("\n")
}
