//! The table of a linear model's coefficients.

use dml_net_protocol::view::ModelView;
use maud::{Markup, html};

use crate::format;

/// Maximum number of terms in the tables of all classes.
const MAX_TERMS: usize = 500;

/// Maximum number of terms that a page shows without a click.
const MAX_UNFOLDED_TERMS: usize = 20;

/// Like [`render`], but folds the tables if they are long.
pub(crate) fn render_folded(model: &ModelView) -> Markup {
    let equations = model.coefficients.iter().flat_map(|coefficients| &coefficients.equations);
    let terms: usize = equations.map(|equation| equation.terms.len() + equation.omitted).sum();
    if terms <= MAX_UNFOLDED_TERMS {
        return render(model);
    }
    html! { details { summary { (format::counted(terms as u64, "coefficient")) } (render(model)) } }
}

/// Renders the coefficients, if the model is linear.
pub(crate) fn render(model: &ModelView) -> Markup {
    let Some(coefficients) = &model.coefficients else { return html! {} };
    let factor_heading = coefficients.link.factor_heading();
    let shown = MAX_TERMS / coefficients.equations.len().max(1);
    html! {
        h2 { "Coefficients" }
        p.muted { "Per unit of each column, with " (coefficients.link.description()) "." }
        @for equation in &coefficients.equations {
            @if let Some(class) = &equation.class { h3 { "Class " (class) } }
            div.wide tabindex="0" { table {
                thead { tr {
                    th scope="col" { "term" }
                    th.number scope="col" { "coefficient" }
                    @if let Some(heading) = factor_heading { th.number scope="col" { (heading) } }
                } }
                tbody {
                    tr {
                        th scope="row" { "(intercept)" }
                        td.number { (format::number(equation.intercept)) }
                        @if factor_heading.is_some() { td {} }
                    }
                    @for term in equation.terms.iter().take(shown) {
                        tr {
                            th scope="row" { (term.name) }
                            td.number { (format::number(term.coefficient)) }
                            @if factor_heading.is_some() { td.number { (term.factor.map(format::number).unwrap_or_default()) } }
                        }
                    }
                }
            } }
            @let more = equation.terms.len().saturating_sub(shown) + equation.omitted;
            @if more > 0 { p.muted { "and " (more) " more" } }
        }
    }
}
