//! A forecast that is divided into work units gives the model of one that is not.

use std::fmt::Write;

use dml_core::{
    Job, Summary,
    dataset::MAX_DISTINCT,
    recipe::{Frequency, Gaps},
    training::reconcile,
};

use super::*;
use crate::{ForecastOptions, TrainingRequest, forecast::Division, table::format_date};

/// Returns a table of daily values, with the rows for which `has_row` holds.
fn sales(stores: u64, days: u64, has_row: impl Fn(u64, u64) -> bool) -> String {
    let mut csv = String::from("store,t,y,promo,region\n");
    for (store, day) in (0..stores).flat_map(|store| (0..days).map(move |day| (store, day))) {
        let promo = rng::uniform(store, day) < 0.2;
        let y = (10 * store + 4 * (day % 7) + 30 * u64::from(promo)) as f64 + rng::uniform(99 + store, day);
        if has_row(store, day) {
            writeln!(csv, "s{store},{},{y},{promo},r{}", format_date(day as i64), store % 2).unwrap();
        }
    }
    csv
}

fn by_store(horizon: u32) -> ForecastOptions {
    ForecastOptions::new(horizon).series(["store"])
}

struct Forecast {
    engine: Engine,
    inputs: MemoryInputs,
    dataset: Arc<Dataset>,
    request: TrainingRequest,
}

impl Forecast {
    fn new(csv: &str, options: ForecastOptions) -> Self {
        let mut inputs = MemoryInputs::default();
        let dataset = put_csv(&mut inputs, csv.as_bytes(), 100);
        let request = TrainingRequest::for_target("y").time("t").forecast(options);
        Self { engine: Engine::new(Registry::default()), inputs, dataset, request }
    }

    fn spec(&self) -> TrainingSpec {
        self.request.plan(&self.engine, &self.dataset).unwrap()
    }

    /// Runs the jobs before the fit, and returns that.
    fn fit_job(&mut self) -> JobSpec {
        let spec = self.spec();
        let mut jobs: BTreeMap<Digest, Job> = BTreeMap::new();
        loop {
            let mut job = Job::new(reconcile(&spec, spec.id(), |id| jobs.get(id)).remove(0));
            if job.spec.work.produces_model() {
                return job.spec;
            }
            let result = self.engine.run(&job.spec, &self.inputs).unwrap();
            job.progress.round = job.spec.plan.rounds;
            job.progress.state = Some(self.inputs.put(result));
            jobs.insert(job.spec.id(), job);
        }
    }

    /// Returns the digest of the model, or the error.
    fn run(&self, job: &JobSpec) -> Result<Digest, String> {
        self.engine.run(job, &self.inputs).map(|model| Digest::of(&model)).map_err(|error| error.to_string())
    }

    /// Returns a fit of any table in `units` units.
    fn divided(&mut self, units: u32, max_bytes: usize) -> JobSpec {
        let mut job = JobSpec { plan: Division::plan(units), ..self.fit_job() };
        let prepare = |division: &Division, _: &_| Division::prepare(division.job, job.plan, max_bytes);
        let panel = forecast::with_division(&job, &self.inputs, prepare).unwrap();
        let Work::Fit { prepared, .. } = &mut job.work else { panic!() };
        *prepared = self.inputs.put(panel);
        job
    }

    /// Runs a divided fit, and also returns the partial results of its last round.
    fn run_rounds(&self, job: &JobSpec) -> (Result<Digest, String>, Vec<Vec<u8>>) {
        let mut state = None;
        for round in 0..job.plan.rounds {
            let unit = |index| self.engine.unit(job, round, index, state.as_deref(), &self.inputs).unwrap();
            let partials = Vec::from_iter((0..job.plan.units).map(unit));
            match self.engine.reduce(job, round, state.as_deref(), &partials, &self.inputs) {
                Ok(outcome) if outcome.finished => return (Ok(Digest::of(&outcome.state)), partials),
                Ok(outcome) => state = Some(outcome.state),
                Err(error) => return (Err(error.to_string()), partials),
            }
        }
        panic!("the last round produced no model")
    }
}

#[test]
fn any_division_of_a_forecast_gives_the_undivided_model() {
    let all = |_, _| true;
    // Some rows are absent, one series ends early, and one has a single value.
    let ragged = sales(5, 40, |store, day| match store {
        0 => day < 20,
        1 => day == 39,
        _ => rng::uniform(7 + store, day) < 0.85,
    });
    let mut zeros = by_store(3).known(["promo"]);
    zeros.gaps = Some(Gaps::Zero);
    // The clocks skip an hour on that day.
    let hour = |hour: u32| format!("2024-03-{}T{:02}:00:00Z,{}\n", 30 + hour / 24, hour % 24, hour % 5);
    let hours = String::from("t,y\n") + &String::from_iter((0..48).map(hour));
    let mut zoned = ForecastOptions::new(3);
    zoned.timezone = Some("Europe/Oslo".into());
    for (name, csv, options, units) in [
        ("several series", sales(4, 30, all), by_store(3), 3),
        ("covariates", sales(4, 30, all), by_store(3).known(["promo"]), 2),
        ("gaps", ragged.clone(), by_store(3), 7),
        ("zeros", ragged, zeros, 4),
        ("one series", sales(1, 80, all), ForecastOptions::new(3), 3),
        ("a time zone", hours, zoned, 2),
        ("no backtest", sales(3, 6, all), by_store(7), 2),
        ("only the final booster", sales(8, 12, all), by_store(8), 3),
        ("only the final booster, with covariates", sales(8, 12, all), by_store(8).known(["promo"]), 3),
    ] {
        let mut forecast = Forecast::new(&csv, options);
        let whole = forecast.fit_job();
        assert_eq!(whole.plan, Plan::sequential(1), "{name}");
        let divided = forecast.divided(units, usize::MAX);
        let (model, partials) = forecast.run_rounds(&divided);
        assert_eq!(model.unwrap(), forecast.run(&whole).unwrap(), "{name}");
        // Each unit has done a share of the work.
        let total: usize = partials.iter().map(Vec::len).sum();
        assert!(partials.iter().all(|partial| (3..total * 3 / 4).contains(&partial.len())), "{name}");
    }
}

#[test]
fn a_forecast_whose_panel_exceeds_its_plan_is_trained_by_the_reduce_step() {
    let mut forecast = Forecast::new(&sales(2, 20, |_, _| true), by_store(2));
    let whole = forecast.fit_job();
    let divided = forecast.divided(3, 100);
    let (model, partials) = forecast.run_rounds(&divided);
    assert!(partials.iter().all(Vec::is_empty));
    assert_eq!(model.unwrap(), forecast.run(&whole).unwrap());
}

#[test]
fn a_divided_forecast_fails_with_the_undivided_message() {
    let huge = |row: u64| format!("s{},{},{}e306\n", row / 20, row % 20, 8 * (row % 20));
    let csv = String::from("store,t,y\n") + &String::from_iter((0..60).map(huge));
    let mut forecast = Forecast::new(&csv, by_store(3));
    let whole = forecast.fit_job();
    let divided = forecast.divided(3, usize::MAX);
    assert_eq!(forecast.run(&divided).unwrap_err(), forecast.run(&whole).unwrap_err());

    let csv = sales(100, 40, |_, _| true) + "s3,1970-01-02,1,true,r1\n";
    let mut forecast = Forecast::new(&csv, by_store(3));
    let spec = forecast.spec();
    assert_eq!(spec.models[0].plan.units, 2);
    let error =
        crate::plan::LocalTraining::run(&forecast.engine, spec, &mut forecast.inputs).unwrap_err().message;
    assert!(error.contains("rows 122 and 4001 both belong"), "{error}");
}

#[test]
fn the_jobs_of_a_larger_forecast_divide_it() {
    let mut forecast = Forecast::new(&sales(250, 16, |_, _| true), by_store(1));
    let divided = forecast.fit_job();
    assert_eq!(divided.plan, Plan { rounds: 2, units: 2, fold: true });
    let (model, partials) = forecast.run_rounds(&divided);
    assert!(partials.iter().all(|partial| partial.len() > 125 * 48));
    assert_eq!(model.unwrap(), forecast.run(&JobSpec { plan: Plan::sequential(1), ..divided }).unwrap());
}

#[test]
fn the_division_of_a_forecast_follows_its_size() {
    let mut options = by_store(28);
    options.frequency = Some(Frequency::Daily);
    let mut forecast = Forecast::new(&sales(2, 20, |_, _| true), options);
    let mut plan = |series: u64, days: u64| {
        let dataset = Arc::make_mut(&mut forecast.dataset);
        dataset.rows = series * days;
        let Summary::Categories { distinct, .. } = &mut dataset.columns[0].summary else { panic!() };
        *distinct = Some(series).filter(|series| *series <= MAX_DISTINCT as u64);
        let Summary::Numeric { max, .. } = &mut dataset.columns[1].summary else { panic!() };
        *max = (days - 1) as f64;
        let spec = forecast.spec();
        let estimator = forecast.engine.memory_estimator(&forecast.dataset, 2);
        let mut undivided = spec.clone();
        undivided.models[0].plan = Plan::sequential(1);
        let fits = [&spec, &undivided].map(|spec| estimator.fit(spec, &spec.models[0]));
        (spec.models[0].plan.units, estimator.prepare(&spec), fits)
    };
    // A long history takes longer to send than its series take to forecast.
    for (series, days, units) in
        [(3, 1000, 1), (1, 5000, 2), (100, 1095, 2), (100_000, 40, 12), (12_000, 1095, 1)]
    {
        assert_eq!(plan(series, days).0, units, "{series} series of {days} days");
    }
    let (_, profile, [divided, undivided]) = plan(100_000, 40);
    assert!(profile > 2 * 8 * 100_000 * 40, "the profile holds the values, loaded and serialized");
    assert!(divided > undivided + 48 * 100_000 * 28, "the reduce step holds the partial results");
}
