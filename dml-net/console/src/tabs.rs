//! Tabs for the details of a page. The HTML has every panel, and the script adds the buttons and shows one at a time.
//!
//! A live section must be inside a panel and not around the tabs, because an update would remove the buttons.

use maud::{Markup, html};

/// Renders one panel for each name, label and content, unless the content is empty. A panel's anchor is `#tab-NAME`.
pub(super) fn render<'a>(tabs: impl IntoIterator<Item = (&'a str, &'a str, Markup)>) -> Markup {
    html! {
        div.tabs {
            @for (name, label, content) in tabs {
                @if !content.0.is_empty() { section id={ "tab-" (name) } data-tab=(label) { (content) } }
            }
        }
    }
}
