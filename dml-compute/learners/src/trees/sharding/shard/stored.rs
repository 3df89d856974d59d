//! The serialization of an optional [`ShardedIteration`], for `#[serde(with)]`.

use std::{borrow::Cow, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{ShardedIteration, SplitGuess, Tree};

/// In postcard, the first two variants have the bytes of the `Option` that earlier releases read and write. The third
/// occurs only from recipe 3 on.
#[derive(Serialize, Deserialize)]
enum StoredIteration<'a> {
    Unsharded,
    Plain(Cow<'a, ShardedIteration>),
    Extended {
        iteration: Cow<'a, ShardedIteration>,
        finished: Cow<'a, [Tree]>,
        noise: Cow<'a, [f64]>,
        guesses: Cow<'a, [(usize, SplitGuess)]>,
    },
}

pub(crate) fn serialize<S: Serializer>(
    iteration: &Option<ShardedIteration>,
    to: S,
) -> Result<S::Ok, S::Error> {
    let stored = match iteration {
        None => StoredIteration::Unsharded,
        Some(iteration)
            if iteration.finished.is_empty()
                && iteration.noise.is_empty()
                && iteration.guesses.is_empty() =>
        {
            StoredIteration::Plain(Cow::Borrowed(iteration))
        }
        Some(iteration) => StoredIteration::Extended {
            iteration: Cow::Borrowed(iteration),
            finished: Cow::Borrowed(&iteration.finished[..]),
            noise: Cow::Borrowed(&iteration.noise[..]),
            guesses: Cow::Borrowed(&iteration.guesses[..]),
        },
    };
    stored.serialize(to)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<ShardedIteration>, D::Error> {
    Ok(match StoredIteration::deserialize(from)? {
        StoredIteration::Unsharded => None,
        StoredIteration::Plain(iteration) => Some(iteration.into_owned()),
        StoredIteration::Extended { iteration, finished, noise, guesses } => Some(ShardedIteration {
            finished: Arc::new(finished.into_owned()),
            noise: noise.into_owned(),
            guesses: guesses.into_owned(),
            ..iteration.into_owned()
        }),
    })
}
