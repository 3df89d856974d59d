//! The points of metrics, which are read from the part of the log that their runs have written to.

use std::collections::{BTreeMap, BTreeSet};

use dml_core::Scope;
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    tracking::{Curve, HistoryQuery, Metric},
    view::Page,
};
use dml_net_worker::streams::Selection;

use super::{
    Tracking,
    change::{Change, Kind, Point, Rows},
    limits::{check_count, invalid},
    search::{bad_page_token, page_size},
    session::Session,
    state::{Entity, State},
    trainings, views,
};
use crate::{Requester, lookup::internal_error};

/// The limit on the points in one response.
const MAX_POINTS: i64 = 250_000;

/// The limits on the curves of one request: its runs, the metrics of each run, and the points of each metric.
const MAX_CURVE_RUNS: usize = 25;
const MAX_CURVES: usize = 200;
const MAX_CURVE_POINTS: usize = 400;

/// A point's place in a history, which also identifies it: its time, its step, and the rank of its value.
type Place = (i64, i64, (i64, bool));

#[compile_once]
impl Tracking<'_> {
    /// Returns a page of a metric's distinct points, in the order of their times.
    pub async fn history(
        &self,
        user: &Requester,
        id: &str,
        query: HistoryQuery,
    ) -> Result<Page<Metric>, Problem> {
        let session = self.open(user, Scope::Read).await?;
        let HistoryQuery { metric_key, max_results, page_token } = query;
        let limit = page_size(max_results.unwrap_or(MAX_POINTS), MAX_POINTS)?;
        let after = Some(page_token).filter(|token| !token.is_empty());
        let after: Option<Place> =
            after.map(|token| serde_json::from_str(&token)).transpose().map_err(|_| bad_page_token())?;
        let mut points = BTreeMap::<Place, Point>::new();
        if let Some(mut training) = trainings::find(&session.cx, id).await? {
            points.extend(
                training
                    .metrics
                    .remove(&metric_key)
                    .into_iter()
                    .flatten()
                    .map(|point| (place(&point), point)),
            );
        } else {
            // `log_model` reads the histories of its run, and must not fail. Only those are expected to be unfinished.
            let is_running =
                |state: &State, run: &Entity| views::run_info(state, id, run).status == "RUNNING";
            if !session.find(&Kind::Run.of(id), is_running).await? {
                session.require_complete().await?;
            }
            let wanted = metric_key.clone();
            // One more than a page shows that another follows.
            let keep_first =
                move |points: &mut BTreeMap<Place, Point>, _: &str, key: String, point: Point| {
                    if key == wanted && Some(place(&point)) > after {
                        points.insert(place(&point), point);
                        if points.len() > limit + 1 {
                            points.pop_last();
                        }
                    }
                };
            points = fold_points(&session, &[id.into()], points, keep_first).await?;
        }
        let has_more = points.len() > limit;
        if has_more && max_results.is_none() {
            return Err(invalid(format!(
                "the metric has more than {MAX_POINTS} points: page with max_results"
            )));
        }
        let last = points.keys().nth(limit - 1).filter(|_| has_more);
        Ok(Page {
            next_cursor: last.map(|place| serde_json::to_string(place).expect("a tuple has no keys")),
            items: points.values().take(limit).map(|point| views::metric(id, &metric_key, point)).collect(),
        })
    }

    /// Returns the curves of the runs' metrics over their steps.
    pub async fn curves(&self, user: &Requester, ids: &[String]) -> Result<Vec<Curve>, Problem> {
        let session = self.open(user, Scope::Read).await?;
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
        let curves = fold_points(&session, ids, curves, add).await?.into_iter();
        Ok(curves.map(|((run_id, key), curve)| Curve { run_id, key, points: curve.points() }).collect())
    }
}

fn place(point: &Point) -> Place {
    (point.time, point.step, point.value_rank())
}

/// Calls `add` with the run, the metric and each point that some runs have logged. A point may be repeated.
///
/// Points on unreachable db nodes are left out.
async fn fold_points<T: Send + 'static>(
    session: &Session,
    ids: &[String],
    mut result: T,
    add: impl Fn(&mut T, &str, String, Point) + Clone + Send + 'static,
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
    let mut reader = session.cx.worker.streams.read_reachable(&session.log.stream, range).await?;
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
