//! The [`Client`] calls that search and follow the logs of all nodes.

use std::time::Duration;

use dml_net_protocol::{compile_once, format::parse_duration, routes::LOG_SEARCH};
use dml_net_transport::telemetry::log_search::{LogQuery, LogResults};
use hyper::header::{self, HeaderValue};
use tokio::time::Instant;

use crate::{Client, ClientError};

/// Delay between the requests of a follower that has caught up.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Upper estimate of the time that a request takes to reach a node, by which an age is extended.
const REQUEST_ALLOWANCE: Duration = Duration::from_secs(30);

#[compile_once]
impl Client {
    /// Searches the logs of all nodes. Requires an administrator if the cluster uses authentication.
    ///
    /// Nodes that do not respond are not an error: check [`LogResults::nodes`].
    pub async fn search_logs(&self, query: &LogQuery) -> Result<LogResults, ClientError> {
        self.post(LOG_SEARCH, query).await
    }

    /// Returns a follower that yields the result of `query`, and then each later matching line exactly once.
    pub fn follow_logs(&self, query: LogQuery) -> LogFollower {
        let started = query.cursor.is_none().then(Instant::now);
        LogFollower { client: self.clone(), query, started, delay: Duration::ZERO }
    }

    /// Returns a client that sends a user's `Authorization` header, if there is one.
    #[doc(hidden)]
    pub fn on_behalf_of(&self, authorization: Option<&HeaderValue>) -> Self {
        let Some(authorization) = authorization else { return self.clone() };
        let peers = self.workers.iter().map(|worker| worker.peer.clone());
        Self::new(peers.map(|peer| peer.with_header(header::AUTHORIZATION, authorization.clone())))
    }
}

/// A log search that continues as lines are logged. See [`Client::follow_logs`].
pub struct LogFollower {
    client: Client,
    query: LogQuery,
    /// The start of following, or `None` if it continues from a cursor.
    started: Option<Instant>,
    /// Time to wait before the next request.
    delay: Duration,
}

#[compile_once]
impl LogFollower {
    /// Returns the next batch of lines, which may be empty. After an error, calling it again continues without loss.
    pub async fn next(&mut self) -> Result<LogResults, ClientError> {
        tokio::time::sleep(self.delay).await;
        self.delay = POLL_INTERVAL;
        let results = self.client.search_logs(&self.current_query()).await?;
        self.query.cursor = Some(results.cursor.clone());
        if results.more {
            self.delay = Duration::ZERO;
        }
        Ok(results)
    }

    /// Returns the query with an age that reaches back to the start of following, for the nodes that have joined or
    /// recovered since. The cursor has no position for them.
    fn current_query(&self) -> LogQuery {
        let mut query = self.query.clone();
        let initial_age = match &query.since {
            Some(since) => parse_duration(since),
            None => Some(Duration::ZERO),
        };
        if let (Some(age), Some(started), Some(_)) = (initial_age, self.started, &query.cursor) {
            let seconds = (age + started.elapsed() + REQUEST_ALLOWANCE).as_secs().min(u32::MAX.into());
            query.since = Some(format!("{seconds}s"));
        }
        query
    }
}
