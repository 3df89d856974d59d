//! Tables as planners have them: lists of orders, other calendars, local times and doubtful ends.

use chrono::{Datelike, NaiveDate};
use dml_core::recipe::Aggregate;

use super::*;
use crate::forecast::{ForecastView, ZoneStyle};

fn date(day: i64) -> NaiveDate {
    NaiveDate::from_epoch_days((MONDAY + day) as i32).unwrap()
}

fn combined(aggregate: Aggregate, frequency: Frequency) -> ForecastOptions {
    let mut options = ForecastOptions::new(3).series(["store"]);
    options.aggregate = Some(aggregate);
    options.frequency = Some(frequency);
    options
}

/// Returns orders on most working days, among them some returns.
fn orders(days: std::ops::Range<i64>) -> Vec<(u64, i64, f64)> {
    let all = days.filter(|day| day % 7 < 5).flat_map(|day| (0..6).map(move |order| (order, day)));
    let placed = all.filter(|(order, day)| uniform(*order, *day as u64) < 0.8);
    placed
        .map(|(order, day)| (order % 2, day, (20.0 * uniform(9 + order, day as u64)).floor() - 1.0))
        .collect()
}

fn orders_csv(orders: &[(u64, i64, f64)]) -> String {
    let line = |(store, day, units): &(u64, i64, f64)| {
        format!("{store},{} 14:{:02},{units}\n", date(*day), day % 60)
    };
    "store,t,y\n".to_owned() + &String::from_iter(orders.iter().map(line))
}

fn history(model: &TrainedModel, series: &str) -> Vec<(String, f64)> {
    let points = model.predictor().forecast_series(series).unwrap().points;
    points.into_iter().filter_map(|point| Some((point.time[..10].to_owned(), point.actual?))).collect()
}

fn times(model: &TrainedModel) -> Vec<String> {
    lines(model).iter().map(|line| line.rsplit_once(',').unwrap().0.to_owned()).collect()
}

#[test]
fn orders_are_combined_by_period_without_the_incomplete_ones() {
    // From 2024-01-17 to 2025-03-07.
    let orders = orders(16..432);
    for aggregate in [Aggregate::Sum, Aggregate::Mean, Aggregate::Count] {
        let model = train(&orders_csv(&orders), combined(aggregate, Frequency::Monthly));
        assert_eq!(codes(&model).iter().filter(|code| **code == "period-dropped").count(), 2);
        assert!(
            summary(&model).from.starts_with("2025-03-01")
                && summary(&model).failed_checks().next().is_none()
        );
        let found = history(&model, "1");
        assert_eq!((found.len(), &*found[0].0), (13, "2024-02-01"));
        for (month, value) in found {
            let own = orders.iter().filter(|(store, day, _)| {
                *store == 1 && date(*day).with_day(1).unwrap().to_string() == month
            });
            let [sum, count] = own.fold([0.0; 2], |[sum, count], (.., units)| [sum + units, count + 1.0]);
            let expected = [sum, sum / count, count][aggregate as usize];
            assert!((value - expected).abs() < 1e-9, "{aggregate:?} in {month}: {value} {expected}");
        }
    }
}

#[test]
fn a_period_that_ends_with_a_weekend_is_complete() {
    // The last order is on Friday, 2025-05-30.
    let csv = orders_csv(&orders(0..517));
    assert!(
        summary(&train(&csv, combined(Aggregate::Sum, Frequency::Monthly))).from.starts_with("2025-06-01")
    );
    assert!(
        summary(&train(&csv, combined(Aggregate::Sum, Frequency::Weekly))).from.starts_with("2025-06-02")
    );
    let mut until = combined(Aggregate::Sum, Frequency::Monthly);
    until.until = Some("2025-02".into());
    assert!(summary(&train(&csv, until)).from.starts_with("2025-03-01"));
}

fn monthly(series: u64, months: u64, value: impl Fn(u64, u64) -> f64) -> String {
    let cells = (0..series).flat_map(|store| (0..months).map(move |month| (store, month)));
    let line = |(store, month)| {
        let noise = 0.97 + 0.06 * uniform(store, month);
        format!("{store},{}-{:02}-01,{:.2}\n", 2020 + month / 12, 1 + month % 12, noise * value(store, month))
    };
    "store,t,y\n".to_owned() + &String::from_iter(cells.map(line))
}

#[test]
fn an_incomplete_last_period_fails_the_check_and_decides_nothing() {
    for (series, share) in [(8, 0.2), (1, 0.7)] {
        let csv = monthly(series, 40, |_, month| if month == 39 { 100.0 * share } else { 100.0 });
        let model = train(&csv, by_store());
        let failed = summary(&model).failed_checks().next().unwrap();
        assert!(failed.warning && failed.message.contains("--until 2023-03-01"), "{failed:?}");
        assert!(values(&model, None).iter().all(|value| (95.0..105.0).contains(value)));
        for until in ["2023-03-01", "2023-04-01"] {
            let mut options = by_store();
            options.until = Some(until.into());
            let model = train(&csv, options);
            assert!(summary(&model).failed_checks().next().is_none() && summary(&model).origin == until);
        }
    }
    // January falls after every December.
    for months in [25, 37] {
        let seasonal =
            monthly(8, months, |_, month| [40.0, 100.0, 100.0, 300.0][(month as usize % 12).div_ceil(5)]);
        assert!(summary(&train(&seasonal, by_store())).failed_checks().next().is_none());
    }
}

#[test]
fn a_stray_date_is_named_and_left_out() {
    let mut options = by_store();
    options.gaps = Some(Gaps::Zero);
    let csv = stores(3, 0..100, sales);
    let model = train(&format!("{csv}1,2025-03-30,70,0,r1,210\n"), options.clone());
    let failed = summary(&model).failed_checks().next().unwrap();
    assert!(failed.message.contains("2025-03-30 in row 301"), "{failed:?}");
    assert_eq!(lines(&model), lines(&train(&csv, options)));
}

#[test]
fn an_incomplete_last_period_ends_no_series() {
    let mut options = ForecastOptions::new(1).series(["store"]);
    options.season = Some(1);
    let model = train(&monthly(8, 40, |_, month| if month == 39 { 20.0 } else { 100.0 }), options);
    let forecasts = values(&model, None);
    assert!(
        forecasts.len() == 8 && forecasts.iter().all(|value| (95.0..105.0).contains(value)),
        "{forecasts:?}"
    );
}

#[test]
fn a_stray_order_takes_no_other_order_with_it() {
    let csv = orders_csv(&orders(0..100));
    let [with, without] = [format!("{csv}1,2031-03-30 09:10,7\n"), csv]
        .map(|csv| train(&csv, combined(Aggregate::Sum, Frequency::Daily)));
    assert_eq!(
        ["0", "1"].map(|store| history(&with, store)),
        ["0", "1"].map(|store| history(&without, store))
    );
    assert_eq!(lines(&with), lines(&without));
}

#[test]
fn orders_around_midnight_belong_to_their_own_days() {
    let rows = (0..30).map(|day| format!("0,{0} 00:20,1\n0,{0} 23:20,{day}\n", date(day)));
    let mut options = combined(Aggregate::Sum, Frequency::Daily);
    options.gaps = Some(Gaps::Zero);
    let model = train(&("store,t,y\n".to_owned() + &String::from_iter(rows)), options);
    // A model keeps the last four weeks.
    assert_eq!(
        history(&model, "0"),
        Vec::from_iter((2..30).map(|day| (date(day).to_string(), 1.0 + day as f64)))
    );
}

#[test]
fn a_bulk_order_is_named_and_decides_nothing() {
    for (at, metric) in [(47, Metric::Mase), (40, Metric::Rmse)] {
        let csv = monthly(8, 48, |store, month| if (store, month) == (0, at) { 5000.0 } else { 100.0 });
        let model =
            try_train(&csv, &request(ForecastOptions::new(12).series(["store"])).metric(metric)).unwrap();
        let note = summary(&model).notes.iter().find(|note| note.code == "extreme-values").unwrap();
        assert!(
            note.warning
                && note.message.contains("1 extreme value")
                && note.message.contains("the series '0'")
        );
        assert!(values(&model, None).iter().all(|value| (90.0..110.0).contains(value)));
    }
}

#[test]
fn each_series_has_its_own_floor() {
    let value = |store, month: u64| match (store, month) {
        (0, 3) => -1.0,
        (2, _) => 10.0 - month as f64,
        _ => 40.0 - month as f64,
    };
    let forecasts = values(&train(&monthly(3, 40, value), ForecastOptions::new(12).series(["store"])), None);
    assert!(forecasts[..24].iter().all(|value| *value >= 0.0) && forecasts[23] == 0.0, "{forecasts:?}");
    assert!(forecasts[24..].iter().all(|value| *value < -25.0), "{forecasts:?}");
}

#[test]
fn times_that_a_series_never_has_get_no_forecast() {
    // The shop 0 opens on Sundays. The shop 1 did so once.
    let is_open = |store: i64, day: i64| store == 0 || day % 7 < 6 || day == 13;
    let rows = (0..2)
        .flat_map(|store| (0..70).map(move |day| (store, day)))
        .filter(|(store, day)| is_open(*store, *day));
    let csv = rows.fold("store,t,y\n".to_owned(), |csv, (store, day)| {
        format!("{csv}{store},{},{}\n", date(day), sales(store, day))
    });
    let model = train(&csv, by_store());
    assert_eq!((times(&model).len(), &*times(&model)[12]), (13, "1,2024-03-16"));
    assert!(codes(&model).contains(&"opening-hours") && !codes(&model).contains(&"series-gaps"));
    assert!(
        model
            .predict(table("store,t\n1,2024-03-17\n"))
            .unwrap_err()
            .to_string()
            .contains("no rows at the time")
    );
    let mut zeros = by_store();
    zeros.gaps = Some(Gaps::Zero);
    assert_eq!(lines(&train(&csv, zeros))[13], "1,2024-03-17,0.0");

    let hours = (0..21 * 24).filter(|hour| (9..18).contains(&(hour % 24)));
    let model =
        train(&single(hours.map(|hour| instant(MONDAY * DAY + hour * DAY / 24))), ForecastOptions::new(24));
    assert_eq!(times(&model), Vec::from_iter((9..18).map(|hour| format!("2024-01-22T{hour:02}:00:00"))));
}

#[test]
fn weeks_and_half_months_are_continued_in_their_spelling() {
    let halves = |second: &str| {
        single((1..=3).flat_map(|month| ["01", second].map(|day| format!("2024-0{month}-{day}"))))
    };
    for (csv, expected) in [
        (single(["2026-W50", "2026-W51", "2026-W52"]), ["2026-W53", "2027-W01"]),
        (single(["2025W50", "2025W51", "2025W52"]), ["2026W01", "2026W02"]),
        (single(["Q2 2024", "Q3 2024", "Q4 2024"]), ["Q1 2025", "Q2 2025"]),
        (halves("15"), ["2024-04-01", "2024-04-15"]),
        (
            single(["2024-01-15", "2024-01-31", "2024-02-15", "2024-02-29", "2024-03-15"]),
            ["2024-03-31", "2024-04-15"],
        ),
    ] {
        assert_eq!(times(&train(&csv, ForecastOptions::new(2))), expected);
    }
}

#[test]
fn a_date_and_an_hour_are_one_time() {
    let rows = (0..72).map(|hour| format!("{},{},{}\n", date(hour / 24), 1 + hour % 24, hour % 24));
    let csv = "day,hour,y\n".to_owned() + &String::from_iter(rows);
    let model = try_train(&csv, &request(ForecastOptions::new(24)).time("day,hour")).unwrap();
    assert_eq!([&times(&model)[0], &times(&model)[23]], ["2024-01-04,1", "2024-01-04,24"]);
    assert_eq!(
        model.predict(table("day,hour\n2024-01-04,24\n")).unwrap().values().unwrap()[0],
        values(&model, None)[23]
    );
}

fn in_oslo(horizon: u32) -> ForecastOptions {
    let mut options = ForecastOptions::new(horizon);
    options.timezone = Some("Europe/Oslo".into());
    options
}

#[test]
fn times_without_an_offset_are_local() {
    // The clocks skip 02:00 on 2024-03-31.
    let rows = (69 * 24..90 * 24).map(|hour| {
        format!("{},{}\n", instant(MONDAY * DAY + hour * DAY / 24), 100 + 200 * i64::from(hour % 24 == 18))
    });
    let model = train(&("t,y\n".to_owned() + &String::from_iter(rows)), in_oslo(48));
    let peaks = times(&model).into_iter().zip(values(&model, None)).filter(|(_, value)| *value > 200.0);
    assert_eq!(Vec::from_iter(peaks.map(|(time, _)| time)), ["2024-03-31T18:00:00", "2024-04-01T18:00:00"]);
    assert_eq!(times(&model)[1..3], ["2024-03-31T01:00:00", "2024-03-31T03:00:00"]);
}

#[test]
fn times_with_an_offset_keep_it_and_stay_in_order() {
    let halves = (0..52).map(|half| instant((MONDAY + 299) * DAY + half * DAY / 48) + "+02:00");
    let model = train(&single(halves), in_oslo(3));
    let view = ForecastView { zones: ZoneStyle::Text, ..ForecastView::default() };
    let rows = model.predictor().forecast_view(&mut std::iter::empty(), view).unwrap().rows;
    let found = Vec::from_iter(rows["t"].as_string::<i32>().iter().map(|time| &time.unwrap()[11..]));
    assert_eq!(
        found,
        ["02:00:00+02:00", "02:30:00+02:00", "02:00:00+01:00", "02:30:00+01:00", "03:00:00+01:00"]
    );
}

#[test]
fn times_in_utc_stay_so_in_text_and_are_local_for_display() {
    let model = train(&single((0..9).map(|day| instant((MONDAY + day) * DAY - DAY / 24) + "Z")), in_oslo(1));
    for (zones, expected) in [
        (ZoneStyle::Text, "2024-01-09T23:00:00Z"),
        (ZoneStyle::LocalText, "2024-01-10T00:00:00+01:00"),
        (ZoneStyle::WallClock, "2024-01-10T00:00:00"),
    ] {
        let view = ForecastView { zones, ..ForecastView::default() };
        let rows = model.predictor().forecast_view(&mut std::iter::empty(), view).unwrap().rows;
        let csv = String::from_utf8(OutputFormat::Csv.encode(&rows).unwrap()).unwrap();
        assert!(csv.contains(&format!("\n{expected},")), "{csv}");
    }
}

#[test]
fn months_may_be_text() {
    let history = table(&single(["2024-10", "2024-11", "2024-12"])).option("type", "t=text");
    let model = crate::Trainer::new(&request(ForecastOptions::new(2))).train(history).unwrap();
    assert_eq!(times(&model), ["2025-01", "2025-02"]);
}

#[test]
fn an_end_after_the_last_rows_gets_a_warning() {
    let mut options = combined(Aggregate::Sum, Frequency::Monthly);
    options.until = Some("2025-03-31".into());
    assert!(codes(&train(&orders_csv(&orders(0..432)), options.clone())).contains(&"until-after-rows"));
    assert!(!codes(&train(&orders_csv(&orders(0..470)), options)).contains(&"until-after-rows"));
}

#[test]
fn a_bulk_order_leaves_the_intervals_of_other_series() {
    let widths = |bulk: f64| {
        let csv = monthly(3, 48, |store, month| if (store, month) == (1, 46) { bulk } else { 100.0 });
        let rows = train(&csv, ForecastOptions::new(4).series(["store"]))
            .forecast(None, IntervalCoverage::new(0.8))
            .unwrap()
            .rows;
        let [lower, upper] =
            ["lower", "upper"].map(|name| rows[name].as_primitive::<Float64Type>().values().to_vec());
        [0, 3].map(|step| upper[step] - lower[step])
    };
    for (with, without) in widths(20_000.0).into_iter().zip(widths(100.0)) {
        assert!((0.75..1.35).contains(&(with / without)), "{with} {without}");
    }
}
