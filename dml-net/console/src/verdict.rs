//! The top of a resource's page: its verdict, and the warnings that must not be hidden in a tab.

use dml_net_protocol::view::Note;
use maud::{Markup, html};

use crate::upload;

/// Renders a verdict. Any further paragraphs of `text` are less prominent.
pub(super) fn render(text: &str) -> Markup {
    let mut paragraphs = text.split("\n\n");
    html! {
        p.verdict { (paragraphs.next().unwrap_or_default()) }
        @for paragraph in paragraphs { p { (paragraph) } }
    }
}

/// Renders the notes that are warnings.
pub(super) fn warnings(notes: &[Note]) -> Markup {
    upload::notes("Warnings", &Vec::from_iter(notes.iter().filter(|note| note.warning).cloned()))
}

/// Renders the notes that [`warnings`] leaves out.
pub(super) fn other_notes(heading: &str, notes: &[Note]) -> Markup {
    upload::notes(heading, &Vec::from_iter(notes.iter().filter(|note| !note.warning).cloned()))
}
