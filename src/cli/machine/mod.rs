//! A data directory as one machine of a cluster: `dml up --share`, `dml invite`, `dml join` and `dml leave`.

mod battery;
mod client;
mod contact;
mod greeting;
mod invite;
mod isolation;
mod join;
mod last_member;
mod leave;
mod listeners;
mod local_console;
mod location;
mod nodes;
mod registration;
mod share;
mod sign_in;
mod table;

pub(crate) use self::{
    battery::warn_if_nobody_works,
    invite::run as invite,
    join::run as join,
    leave::run as leave,
    share::{check_options, run, share_for_later},
    table::table,
};
