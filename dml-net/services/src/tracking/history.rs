//! The points of metrics, which are read from the part of the log that their runs have written to.

use std::collections::{BTreeMap, BTreeSet};

use dml_net_protocol::{
    compile_once,
    problem::Problem,
    tracking::{Curve, HistoryQuery, Metric},
    view::Page,
};
use dml_net_transport::memory::Reservation;
use dml_net_worker::streams::Selection;

use super::{
    Tracking,
    change::{Change, Kind, Place, Point, Rows},
    limits::{check_count, invalid},
    search::{bad_page_token, page_size},
    session::{Session, reserve_page},
    trainings, views,
};
use crate::{Requester, lookup::internal_error};

/// The limit on the points in one response.
const MAX_POINTS: i64 = 250_000;

/// The limits on the curves of one request: its runs, the metrics of each run, and the points of each metric.
const MAX_CURVE_RUNS: usize = 25;
const MAX_CURVES: usize = 200;
const MAX_CURVE_POINTS: usize = 400;

/// The memory of a point in a map, and in a response with its JSON, without the name of its metric.
const POINT_BYTES: usize = 128;
const RESPONSE_POINT_BYTES: usize = 400;

#[compile_once]
impl Tracking<'_> {
    /// Returns a page of a metric's distinct points, in the order of their times.
    pub async fn history(
        &self,
        user: &Requester,
        id: &str,
        query: HistoryQuery,
    ) -> Result<Page<Metric>, Problem> {
        let session = self.open_complete(user).await?;
        let HistoryQuery { metric_key, max_results, page_token } = query;
        let limit = page_size(max_results.unwrap_or(MAX_POINTS), MAX_POINTS)?;
        let after = Some(page_token).filter(|token| !token.is_empty());
        let after: Option<Place> =
            after.map(|token| serde_json::from_str(&token)).transpose().map_err(|_| bad_page_token())?;
        // One more than a page shows that another follows.
        let points = match trainings::find(&session.cx, id).await? {
            Some(training) => {
                training.metrics.get(&metric_key).into_iter().flatten().map(Point::place).collect()
            }
            None => first_points(&session, id, &metric_key, after, limit + 1).await?,
        };
        let has_more = points.len() > limit;
        if has_more && max_results.is_none() {
            return Err(invalid(format!(
                "the metric has more than {MAX_POINTS} points: page with max_results"
            )));
        }
        reserve_page((points.len() * (RESPONSE_POINT_BYTES + 4 * metric_key.len())) as u64).await?;
        let last = points.get(limit - 1).filter(|_| has_more);
        Ok(Page {
            next_cursor: last.map(|place| serde_json::to_string(place).expect("a tuple has no keys")),
            items: points
                .iter()
                .take(limit)
                .map(|place| views::metric(id, &metric_key, &Point::at(*place)))
                .collect(),
        })
    }

    /// Returns the curves of the runs' metrics over their steps.
    pub async fn curves(&self, user: &Requester, ids: &[String]) -> Result<Vec<Curve>, Problem> {
        let session = self.open_complete(user).await?;
        check_count("runs", ids.len(), MAX_CURVE_RUNS)?;
        let mut curves = BTreeMap::new();
        for id in ids {
            // A metric without steps has no curve.
            let subject = Kind::Run.of(id);
            let keys = session.find(&subject, |_, run| {
                let stepped =
                    run.metrics.iter().filter(|(_, latest)| latest.iter().any(|point| point.step != 0));
                Vec::from_iter(stepped.take(MAX_CURVES).map(|(key, _)| key.clone()))
            });
            curves.extend(keys.await?.into_iter().map(|key| ((id.clone(), key), ThinnedCurve::default())));
        }
        let add =
            |curves: &mut BTreeMap<(String, String), ThinnedCurve>, run: &str, key: String, point: Point| {
                if let Some(curve) = curves.get_mut(&(run.into(), key)).filter(|_| point.value().is_finite())
                {
                    curve.add(point);
                }
            };
        let count = |curves: &BTreeMap<(String, String), ThinnedCurve>| {
            curves.values().map(|curve| curve.latest.len()).sum()
        };
        let curves = fold_points(&session, ids, curves, add, count).await?.into_iter();
        Ok(curves.map(|((run_id, key), curve)| Curve { run_id, key, points: curve.points() }).collect())
    }
}

/// Returns the first `count` distinct points of a run's metric that follow `after`.
async fn first_points(
    session: &Session,
    id: &str,
    key: &str,
    after: Option<Place>,
    count: usize,
) -> Result<Vec<Place>, Problem> {
    let run = Kind::Run.of(id);
    if !session.find(&run, |_, run| run.metrics.contains_key(key)).await? {
        return Ok(Vec::new());
    }
    let histories = session.log.histories.open(&run, key, &session.cx.worker.memory);
    if let Some(points) = histories.page(key, after, count) {
        return Ok(points);
    }
    // The scan collects the page too, because the metric may not fit into the cache.
    let cache = histories.clone();
    let wanted = key.to_owned();
    let keep_first = move |points: &mut BTreeSet<Place>, _: &str, key: String, point: Point| {
        cache.add(&key, &point);
        if key == wanted && Some(point.place()) > after {
            points.insert(point.place());
            if points.len() > count {
                points.pop_last();
            }
        }
    };
    let points = fold_points(session, &[id.into()], BTreeSet::new(), keep_first, BTreeSet::len).await?;
    histories.set_complete();
    Ok(points.into_iter().collect())
}

/// Calls `add` with the run, the metric and each point that some runs have logged. A point may be repeated.
///
/// `count` returns the number of points in the result, whose memory is charged to the request.
async fn fold_points<T: Send + 'static>(
    session: &Session,
    ids: &[String],
    mut result: T,
    add: impl Fn(&mut T, &str, String, Point) + Clone + Send + 'static,
    count: fn(&T) -> usize,
) -> Result<T, Problem> {
    let mut times = BTreeSet::new();
    let mut runs = BTreeMap::new();
    for id in ids {
        let subject = Kind::Run.of(id);
        times.extend(
            session.find(&subject, |_, run| run.point_times).await?.into_iter().flat_map(<[i64; 2]>::from),
        );
        runs.insert(subject.to_string(), id.clone());
    }
    if times.is_empty() {
        return Ok(result);
    }
    let range = Selection {
        since_ms: times.first().copied(),
        until_ms: times.last().copied(),
        ..Selection::default()
    };
    let mut reader = session.cx.worker.streams.read(&session.log.stream, range).await?;
    while let Some(table) = reader.next_batch().await? {
        let add = add.clone();
        let runs = runs.clone();
        let fold = move || {
            let rows = Rows::of(&table)?;
            for row in 0..table.num_rows() {
                let Some(run) = runs.get(rows.subjects.value(row)) else { continue };
                for change in rows.changes(row)? {
                    if let Change::Point(key, point) = change {
                        add(&mut result, run, key, point);
                    }
                }
            }
            Ok::<T, Problem>(result)
        };
        result = tokio::task::spawn_blocking(fold).await.map_err(internal_error)??;
        let bytes = count(&result) * POINT_BYTES;
        Reservation::of_request().grow_to(bytes as u64).await?;
    }
    Ok(result)
}

/// The latest point in each range of steps. The ranges double whenever there are too many.
#[derive(Default)]
pub(super) struct ThinnedCurve {
    shift: u32,
    latest: BTreeMap<i64, Point>,
}

impl ThinnedCurve {
    pub(super) fn add(&mut self, point: Point) {
        self.insert(point);
        while self.latest.len() > MAX_CURVE_POINTS {
            self.shift += 1;
            std::mem::take(&mut self.latest).into_values().for_each(|point| self.insert(point));
        }
    }

    fn insert(&mut self, point: Point) {
        let range = point.step >> self.shift;
        if self.latest.get(&range).is_none_or(|known| known.recency() < point.recency()) {
            self.latest.insert(range, point);
        }
    }

    pub(super) fn points(&self) -> Vec<(i64, f64)> {
        self.latest.values().map(|point| (point.step, point.value())).collect()
    }
}
