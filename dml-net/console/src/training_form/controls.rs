//! The inputs of a form, each with its submitted value.

use maud::{Markup, html};

use super::request::FormFields;

impl FormFields<'_> {
    pub(super) fn text(&self, name: &str, placeholder: &str) -> Markup {
        html! { input type="text" name=(name) value=[self.get(name)] placeholder=(placeholder); }
    }

    pub(super) fn integer(&self, name: &str, placeholder: &str) -> Markup {
        html! { input type="number" name=(name) value=[self.get(name)] placeholder=(placeholder); }
    }

    /// Renders a text input with a list of suggested values.
    pub(super) fn suggesting(&self, name: &str, placeholder: &str, suggestions: &[&str]) -> Markup {
        html! {
            input type="text" name=(name) value=[self.get(name)] placeholder=(placeholder) list={ (name) "-values" };
            datalist id={ (name) "-values" } { @for value in suggestions { option value=(value) {} } }
        }
    }

    pub(super) fn textarea(&self, name: &str, placeholder: &str) -> Markup {
        html! { textarea name=(name) rows="3" placeholder=(placeholder) { (self.get(name).unwrap_or_default()) } }
    }

    /// Renders a drop-down list of values with their labels. The first entry, `default`, leaves the field unset.
    pub(super) fn select<'v>(
        &self,
        name: &str,
        default: &str,
        options: impl IntoIterator<Item = (&'v str, &'v str)>,
    ) -> Markup {
        let options = Vec::from_iter(options);
        let is_listed = options.iter().any(|(value, _)| self.is_selected(name, value, false));
        // A training from the API may have a value that the form does not offer.
        let unlisted = self.get(name).filter(|_| !is_listed);
        html! {
            select name=(name) {
                option value="" { (default) }
                @if let Some(value) = unlisted { option value=(value) selected { (value) } }
                @for (value, label) in options { option value=(value) selected[self.is_selected(name, value, false)] { (label) } }
            }
        }
    }
}
