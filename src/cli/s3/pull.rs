//! `dml model pull`: downloads a model from an object store and verifies it.

use std::path::PathBuf;

use dml_compute::Model;
use dml_core::Digest;
use dml_net::transport::s3::S3Url;
use serde::Deserialize;
use serde_json::json;

use super::{
    bucket::Bucket,
    index::{CARD_FILE, INDEX_FILE, IndexEntry, MODEL_FILE, TrainingIndex, is_printable},
};
use crate::cli::{
    atomic_file::{default_path, save},
    console::{Console, size},
    error::CliError,
    model::file_name,
    partial_file, progress,
};

/// Maximum number of trainings to suggest when the URL does not select one.
const MAX_SUGGESTIONS: usize = 20;

/// A model's location, name and, if known, expected digest.
struct RemoteModel {
    url: S3Url,
    name: String,
    digest: Option<Digest>,
}

/// The fields of a model card that a pull needs.
#[derive(Deserialize)]
struct Card {
    name: String,
    digest: Digest,
}

/// Downloads a model, verifies it and saves it to a file.
pub(crate) async fn pull(console: &Console, source: &str, output: Option<PathBuf>) -> Result<(), CliError> {
    partial_file::remove_on_interrupt();
    let url = S3Url::parse(source)?;
    let bucket = Bucket::open(&url)?;
    let spinner = progress::spinner(console, format!("pulling {url}"));
    let remote = find(&bucket, &url).await?;
    let bytes = bucket.get(&remote.url).await?.ok_or_else(|| missing(&bucket, &remote))?;
    drop(spinner);
    verify(&remote, &bytes)?;
    let path = output.map_or_else(|| default_path(&format!("{}.dml", file_name(&remote.name))), Ok)?;
    if path.as_os_str() == "-" {
        return console.bytes(&bytes);
    }
    save(&path, &bytes)?;
    let digest = Digest::of(&bytes);
    let document = json!({
        "url": remote.url.to_string(), "name": remote.name, "file": path, "bytes": bytes.len(), "digest": digest,
    });
    console.show(&document, || format!("{}: {}, {}", path.display(), remote.name, size(bytes.len() as u64)))
}

/// Resolves a URL that names a model file, a training (its best model), one model of a training, or a registered version.
async fn find(bucket: &Bucket, url: &S3Url) -> Result<RemoteModel, CliError> {
    if url.path.as_ref().ends_with(".dml") {
        return from_file_url(bucket, url).await;
    }
    if let Some(index) = fetch_index(bucket, url).await? {
        let best = index.models.first().ok_or_else(|| bucket.not_found(url))?;
        return from_index(url, &index, best);
    }
    // A registered version has no index.
    if bucket.get(&url.join(CARD_FILE)?).await?.is_some() {
        return from_file_url(bucket, &url.join(MODEL_FILE)?).await;
    }
    if let Some((parent, last)) = url.split()
        && let Some(index) = fetch_index(bucket, &parent).await?
    {
        let model = index.find(last).ok_or_else(|| {
            let names: Vec<&str> = index.models.iter().map(|entry| entry.name.as_str()).collect();
            bucket.not_found(url).hint(format!("{parent} has {}", names.join(", ")))
        })?;
        return from_index(&parent, &index, model);
    }
    let children = bucket.list_children(url).await?;
    Err(match children.as_slice() {
        [] => bucket.not_found(url),
        names => {
            let more = if names.len() > MAX_SUGGESTIONS { ", …" } else { "" };
            let names = names[..names.len().min(MAX_SUGGESTIONS)].join(", ");
            bucket.not_found(url).hint(format!("append one of these to the URL: {names}{more}"))
        }
    })
}

async fn fetch_index(bucket: &Bucket, url: &S3Url) -> Result<Option<TrainingIndex>, CliError> {
    let url = url.join(INDEX_FILE)?;
    let bytes = bucket.get(&url).await?;
    bytes.map(|bytes| TrainingIndex::read(&bytes, &url)).transpose()
}

fn from_index(
    training_url: &S3Url,
    index: &TrainingIndex,
    entry: &IndexEntry,
) -> Result<RemoteModel, CliError> {
    let name = format!("{}/{}", index.name, entry.name);
    // The path comes from the store, so an invalid one is not a usage error.
    let url = training_url.join(&entry.path).map_err(|error| CliError::failed(error.to_string()))?;
    Ok(RemoteModel { url, name, digest: Some(entry.digest) })
}

/// Resolves the URL of a model file. The card next to it, if any, supplies the name and digest.
async fn from_file_url(bucket: &Bucket, url: &S3Url) -> Result<RemoteModel, CliError> {
    let (parent, last) = url.split().expect("the path ends in a file name");
    let card = bucket.get(&parent.join(CARD_FILE)?).await?;
    let card: Option<Card> = card.and_then(|card| serde_json::from_slice(&card).ok());
    let card = card.filter(|card| is_printable(&card.name));
    let name = card.as_ref().map_or_else(|| last.trim_end_matches(".dml").into(), |card| card.name.clone());
    Ok(RemoteModel { url: url.clone(), name, digest: card.map(|card| card.digest) })
}

fn missing(bucket: &Bucket, remote: &RemoteModel) -> CliError {
    let error = bucket.not_found(&remote.url);
    match remote.digest {
        Some(_) => error.hint("it is in the index but was not pushed: run `dml model push --all`"),
        None => error,
    }
}

/// Checks the downloaded bytes against the expected digest.
fn verify(remote: &RemoteModel, bytes: &[u8]) -> Result<(), CliError> {
    let url = &remote.url;
    let message = match remote.digest {
        Some(digest) if digest == Digest::of(bytes) => return Ok(()),
        Some(digest) => format!("{url} is not the model that was pushed: its BLAKE3 digest is not {digest}"),
        // Without an expected digest, rely on the model file's own checksum.
        None => match Model::from_bytes(bytes) {
            Ok(_) => return Ok(()),
            Err(error) => format!("{url}: {error}"),
        },
    };
    Err(CliError::input(message).hint("it was corrupted or replaced: delete the object and push it again"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn altered_bytes_are_rejected() {
        let url = S3Url::parse("s3://models/birds/logistic-012345678901/model.dml").unwrap();
        let remote = |digest| RemoteModel { url: url.clone(), name: "birds/logistic".into(), digest };
        assert!(verify(&remote(Some(Digest::of(b"model"))), b"model").is_ok());
        for bytes in [&b"mode"[..], b"modeL", b""] {
            let error = verify(&remote(Some(Digest::of(b"model"))), bytes).unwrap_err();
            assert!(error.message().contains("not the model that was pushed"), "{}", error.message());
            assert!(verify(&remote(None), bytes).is_err(), "it has no valid checksum either");
        }
    }
}
