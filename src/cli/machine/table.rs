//! The machines in the output of `dml cluster` and `dml status`.

use comfy_table::Cell;
use dml_net::view::MachinesView;

use crate::cli::console::Console;

/// Returns a table of the machines, unless there are none.
pub(crate) fn table(console: &Console, machines: &MachinesView) -> Option<String> {
    let headings = ["machine", "role", "last seen", "address", "ID", "invited by"];
    let mut table = console.table(&headings).optional(&["invited by", "address"]);
    for machine in &machines.items {
        table.add_row(vec![
            Cell::new(&machine.name),
            Cell::new(machine.role.name()),
            Cell::new(machine.last_seen()),
            Cell::new(machine.addresses.first().map_or("", String::as_str)),
            Cell::new(&machine.id),
            Cell::new(machine.invited_by.as_deref().unwrap_or_default()),
        ]);
    }
    (!machines.items.is_empty()).then(|| table.to_string())
}
