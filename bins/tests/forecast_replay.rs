//! A planner's year on real processes: twelve monthly exports of orders keep a deployed forecaster current, while a db node is lost.

use std::{collections::BTreeMap, fs, net::SocketAddr, process::Command, time::Duration};

use dml_core::rng;
use dml_net::view::{Page, QualityView, RunState, RunView};
use serde_json::Value;

use crate::{
    deployments::get,
    ledger::{wait_for_voters, worker},
    support::{
        checks::{nodes, until},
        cluster::{DbCluster, program},
        machine::Machine,
    },
};

const TIMEOUT: Duration = Duration::from_secs(180);

/// The month of the first export. Months count from January 2021.
const FIRST_EXPORT: u64 = 36;

const HORIZON: u64 = 3;

/// The first month of each item, and the first in which it is no longer sold.
const ITEMS: [(u64, u64); 8] = [(0, 99), (0, 99), (0, 99), (0, 99), (0, 40), (0, 44), (38, 99), (43, 99)];

/// Values by item and month.
type Monthly = BTreeMap<(u64, u64), f64>;

struct Order {
    item: u64,
    month: u64,
    day: u64,
    units: i64,
    /// The month of the first export that has the order.
    booked: u64,
}

/// Returns the orders of the export in a month, which ends between its 9th and its 21st day.
fn export(month: u64) -> Vec<Order> {
    let mut orders = Vec::new();
    for (item, (first, end)) in (0..).zip(ITEMS) {
        for sold in first..end.min(month + 1) {
            let seed = 1000 * item + sold;
            let days = [31, 28 + u64::from(sold / 12 == 3), 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
            let count = 30 + 4 * item + if sold % 12 == 11 { 25 } else { 0 } + rng::below(seed, 0, 8);
            for number in 1..=count {
                let draw = |what: u64, bound: u64| rng::below(seed, 10 * number + what, bound);
                let units = 1 + draw(0, 5) as i64;
                let is_return = draw(1, 15) == 0;
                // Returns are booked late, so each export corrects a month that has been scored.
                let booked = sold + if is_return { 2 } else { 0 };
                let day = 1 + draw(2, days[sold as usize % 12]);
                orders.push(Order {
                    item,
                    month: sold,
                    day,
                    units: if is_return { -units } else { units },
                    booked,
                });
            }
        }
    }
    let last_day = 9 + month - FIRST_EXPORT;
    orders.retain(|order| order.booked <= month && (order.month, order.day) <= (month, last_day));
    orders
}

fn csv(orders: &[Order]) -> String {
    let line = |(number, order): (usize, &Order)| {
        let Order { item, month, day, units, .. } = order;
        format!("{number},{}-{:02}-{day:02},item-{item},{units}\n", 2021 + month / 12, 1 + month % 12)
    };
    "order,date,item,units\n".to_string() + &String::from_iter(orders.iter().enumerate().map(line))
}

fn totals(orders: &[Order]) -> Monthly {
    let mut totals = Monthly::new();
    for order in orders {
        *totals.entry((order.item, order.month)).or_default() += order.units as f64;
    }
    totals
}

/// Returns the mean absolute change from year to year of an item's complete months, or else from month to month.
fn scale(item: u64, exported: u64) -> Option<f64> {
    let totals = totals(&export(exported));
    let months = ITEMS[item as usize].0..exported;
    let values = Vec::from_iter(months.map(|month| totals.get(&(item, month)).copied().unwrap_or(0.0)));
    let change = |lag: usize| {
        let changes = Vec::from_iter(values.iter().zip(values.iter().skip(lag)).map(|(a, b)| (a - b).abs()));
        changes.iter().sum::<f64>() / changes.len() as f64
    };
    [change(12), change(1)].into_iter().find(|change| *change > 0.0)
}

/// Reads rows that start with the item, the month and the forecast.
fn forecasts(csv: &str) -> Monthly {
    let row = |line: &str| {
        let fields = Vec::from_iter(line.split(','));
        let [item, year, month] =
            [&fields[0][5..], &fields[1][..4], &fields[1][5..7]].map(|text| text.parse::<u64>().unwrap());
        ((item, 12 * (year - 2021) + month - 1), fields[2].parse().unwrap())
    };
    csv.lines().skip(1).map(row).collect()
}

/// Waits for the run that the latest of `count` exports has started.
fn finished_run(api: SocketAddr, count: usize) -> RunView {
    let mut found = None;
    until(TIMEOUT, "the export has had its run", || {
        let runs = get::<Page<RunView>>(api, "/v1/runs").items;
        found = (runs.len() == count).then(|| runs[0].clone());
        let has_ended = |run: &&RunView| [RunState::Succeeded, RunState::Failed].contains(&run.summary.state);
        found.as_ref().filter(has_ended).map(drop).ok_or(format!("{found:?}"))
    });
    get(api, &format!("/v1/runs/{}", found.unwrap().summary.id))
}

/// Checks the live figures of each version, given the forecasts of the version that each export has trained.
fn check_quality(quality: &QualityView, versions: &[(u64, Monthly)], exported: u64) {
    let actuals = totals(&export(exported));
    assert_eq!(quality.versions.len(), versions.len());
    for (number, (live, (trained, forecasts))) in (1..).zip(quality.versions.iter().zip(versions)) {
        let complete = forecasts.iter().filter(|((_, month), _)| *month < exported);
        let errors = complete.map(|(key, forecast)| (key.0, forecast - actuals.get(key).unwrap_or(&0.0)));
        let errors = Vec::from_iter(errors);
        assert_eq!((live.model.clone(), live.outcomes), (format!("sales@{number}"), errors.len() as u64));
        assert_eq!(live.steps.as_ref().unwrap().len() as u64, HORIZON.min(exported - trained));
        if errors.is_empty() {
            continue;
        }
        let scales = Vec::from_iter((0..ITEMS.len() as u64).map(|item| scale(item, *trained)));
        let mean = |of: &dyn Fn(u64, f64) -> Option<f64>| {
            let values = Vec::from_iter(errors.iter().filter_map(|(item, error)| of(*item, *error)));
            values.iter().sum::<f64>() / values.len() as f64
        };
        for (name, expected) in [
            ("bias", mean(&|_, error| Some(error))),
            ("mae", mean(&|_, error| Some(error.abs()))),
            ("rmse", mean(&|_, error| Some(error * error)).sqrt()),
            ("mase", mean(&|item, error| Some(error.abs() / scales[item as usize]?))),
        ] {
            assert!(
                (live.metrics[name] - expected).abs() < 1e-9,
                "{name} in month {exported} is not {expected}: {live:?}"
            );
        }
        assert!(!live.metrics.contains_key("r2"));
    }
}

#[test]
fn twelve_monthly_exports_keep_a_forecaster_current_and_its_live_figures_right() {
    let mut cluster = DbCluster::start();
    let (_worker, api) = worker(&cluster);
    let planner = Machine::new(|| -> Command {
        let mut command = program(env!("CARGO_BIN_EXE_dml"));
        command.args(["--cluster", &format!("http://{api}")]);
        command
    });
    let write_export = |month| fs::write(planner.path("orders.csv"), csv(&export(month))).unwrap();
    let stored_forecast = || forecasts(&fs::read_to_string(planner.path("forecast.csv")).unwrap());

    write_export(FIRST_EXPORT);
    planner.ok(&format!(
        "forecast orders.csv --target units --time date --series item --aggregate sum --frequency monthly --horizon {HORIZON} \
         --name sales -o forecast.csv"
    ));
    planner.ok("deploy sales --name sales");
    planner.ok("deployment retrain sales --history orders.csv");
    let mut versions = vec![(FIRST_EXPORT, stored_forecast())];

    for (count, month) in (1..=12).zip(FIRST_EXPORT + 1..) {
        write_export(month);
        planner.ok("file put orders.csv orders.csv");
        let run = finished_run(api, count);
        assert_eq!(run.summary.state, RunState::Succeeded, "{run:#?}");
        planner.ok("file get sales-forecast.csv -o forecast.csv");
        let forecast = stored_forecast();
        // The forecast starts with the unfinished month, and has each item that has sold before it.
        let items = (0..).zip(ITEMS).filter(|(_, (first, _))| *first < month);
        let keys = items.flat_map(|(item, _)| (month..month + HORIZON).map(move |month| (item, month)));
        assert_eq!(Vec::from_iter(forecast.keys().copied()), Vec::from_iter(keys));
        versions.push((month, forecast));
        if count == 9 {
            let leader = wait_for_voters(api, 3);
            let is_follower = |n: &usize| nodes(cluster.dbs[*n]).unwrap()[0].id != leader;
            let follower = (0..3).find(is_follower).unwrap();
            cluster.kill(follower);
        }
        check_quality(&get(api, "/v1/deployments/sales/quality"), &versions, month);
    }

    // The same export changes nothing, and neither does a part of it that overlaps complete months.
    let last = FIRST_EXPORT + 12;
    planner.ok("deployment outcomes sales orders.csv");
    let mut recent = export(last);
    recent.retain(|order| (order.month, order.day) >= (last - 3, 15));
    fs::write(planner.path("recent.csv"), csv(&recent)).unwrap();
    assert_eq!(planner.json("deployment outcomes sales recent.csv")["outcomes"], 2 * ITEMS.len());
    let quality: Value = planner.json("deployment quality sales");
    check_quality(&serde_json::from_value(quality).unwrap(), &versions, last);
}
