//! The pages and the menu of single sign-on. `mount` is the path under which the worker is published.

use axum::response::{Html, IntoResponse, Response};
use dml_core::ErrorCode;
use dml_net_protocol::{problem::Problem, routes::escape, view::UserView};
use maud::{DOCTYPE, Markup, html};

use crate::layout::{SECURITY_HEADERS, alert};

/// Renders the reason for a refusal, and the ways to sign in and continue to the page `next`.
pub fn sign_in(mount: &str, console_url: &str, next: &str, problem: &Problem) -> Response {
    let main = html! {
        @if !problem.is(ErrorCode::NoToken) { (alert(problem)) }
        // The sign-in must start on the host to which the provider returns, or its cookie would be missing there.
        p { a.button href={ (console_url) "/login?next=" (escape(next)) } { "Sign in" } }
        p { a href={ (mount) "/login-with-token" } { "Use an access token" } ", as the password with any user name" }
    };
    page(mount, if problem.status == 403 { "Access denied" } else { "Sign in to DML" }, main)
}

/// Renders the code that finishes a sign-in in a terminal.
pub fn code(mount: &str, authorization_code: &str) -> Response {
    let main = html! {
        p { "Paste this code into the terminal or notebook in which you started the sign-in:" }
        p { code #code { (authorization_code) } }
        p { strong { "Do not give it to anyone." } " If someone sent you this link, close the page." }
    };
    page(mount, "Finish signing in", main)
}

/// Returns the styles of these pages, whose visitors cannot load the console's own assets yet.
pub fn stylesheet() -> Response {
    crate::static_asset("text/css", include_str!("console.css"))
}

fn page(mount: &str, title: &str, main: Markup) -> Response {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) }
                link rel="stylesheet" href={ (mount) "/login/console.css" };
            }
            body.login { main { h1 { (title) } (main) } }
        }
    };
    (SECURITY_HEADERS, Html(page.into_string())).into_response()
}

/// Renders the user's name, with buttons to act for another owner and to sign out.
pub(super) fn account_menu(user: &UserView) -> Markup {
    html! {
        form.account method="post" action="login/owner" {
            p { strong { (user.name) } br; (user.owner) " · " (user.scope.name()) }
            @for owner in &user.other_owners {
                button.secondary name="owner" value=(owner) { "Switch to " (owner) }
            }
            button.secondary formaction="logout" { "Sign out" }
        }
    }
}
