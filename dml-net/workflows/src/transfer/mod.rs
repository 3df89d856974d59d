//! The steps that reach other systems through connections: `import`, `export`, `wait` and `http`.

mod database;
mod download;
mod export;
mod files;
mod http;
mod import;
mod location;
mod notify;
mod objects;
mod recency;
mod upload;
mod wait;

pub(super) use self::{export::ExportStep, import::ImportStep, notify::HttpStep, wait::WaitStep};
