//! `dml tune` and `dml study`: hyperparameter searches.

use std::time::Duration;

use comfy_table::Cell;
use dml_compute::{
    plot,
    search::{IMPORTANCE_CAVEAT, Trial},
};
use dml_core::{record::RecordKind, training::State};
use dml_net::{
    protocol::leaderboard::{SELECTION_SCORES, hyperparameters, study_result, study_score},
    view::{Collection, DatasetView, NewSpace, StudyRequest, StudyView, TrainingView},
};

use crate::cli::{
    args::{StudyCommand, TuneArgs},
    atomic_file::save,
    connect::{Session, quote},
    console::{Console, ago, counted, name_or_id, number, right_aligned},
    error::CliError,
    features, isolation, leaderboard, listing,
    machine_use::MachineUse,
    moved_name::{NameHolder, default_name},
    output::{TableFile, is_workbook},
    progress,
    space_spec::ParamSpec,
    training,
    training_notes::NotePrinter,
    welcome,
};

/// Number of top trials to show.
const MAX_SHOWN_TRIALS: usize = 10;

pub(crate) async fn tune(session: &Session<'_>, mut options: TuneArgs) -> Result<(), CliError> {
    let dataset = features::training_dataset(session, &mut options.fit).await?;
    let request = study_request(&options, &dataset)?;
    let name =
        request.name.clone().unwrap_or_else(|| format!("{}-tuned", default_name(&dataset, &request.target)));
    let holder = NameHolder::find(session, name).await;
    let study = session.client.create_study(&request).await?;
    let console = session.console;
    let mut notes = NotePrinter::new(console, options.fit.columns.lists_features());
    notes.print(&study.notes);
    let name = name_or_id(study.name.as_ref(), &study.id);
    if study.state.is_final() {
        let created = ago(study.created_ms);
        console.eprint(&format!(
            "already tuned {created} with the same data, search space and seed; showing the stored result"
        ));
    } else {
        let trials = counted(study.trials.into(), "trial");
        let kinds = study.kinds.join(" and ");
        console.eprint(&format!("tuning {name}: {trials} of {kinds} to predict {}", study.target));
    }
    let (study, final_training) = watch(session, &study.id.to_string()).await?;
    let best = match &final_training {
        Some(final_training) => training::best_model(session, final_training).await,
        None => None,
    };
    console.show(&study, || {
        let leaderboard = final_training.as_ref().map_or(String::new(), |final_training| {
            format!("\n{}", leaderboard::render(console, final_training, best.as_ref(), &notes))
        });
        format!("\n{}{leaderboard}", render(console, &study))
    })?;
    notes.print(&study.notes);
    if let Some(final_training) = &final_training {
        notes.print_results(final_training);
        holder.report(session, final_training);
        let dml = session.connection.command_prefix();
        let name = quote(&name_or_id(final_training.name.as_ref(), &final_training.id));
        console.eprint(&format!(
            "\nNext steps:\n  predict with the best model:\n    {dml} predict {name} {} -o {}\n  list all trials:\n    \
             {dml} study trials {name}",
            quote(options.fit.suggested_table()),
            welcome::output_name(options.fit.suggested_table())
        ));
    }
    outcome(&study)
}

fn study_request(options: &TuneArgs, dataset: &DatasetView) -> Result<StudyRequest, CliError> {
    let mut request = StudyRequest::new(dataset.id.to_string(), options.fit.target());
    request.models = search_spaces(&options.models, &options.kinds, &options.params)?;
    request.strategy = Some(options.strategy.into());
    request.trials = options.trials;
    request.batch = options.batch;
    request.reduction = options.reduction;
    // `--keep all` parses as `u32::MAX`, which exceeds the limit of a training.
    request.keep = Some(options.keep.min(MAX_KEPT_MODELS));
    request.name.clone_from(&options.name);
    request.options = options.fit.fit_options(dataset)?;
    Ok(request)
}

/// Maximum number of models in a training.
const MAX_KEPT_MODELS: u32 = 1000;

/// Returns the search space of each algorithm.
fn search_spaces(
    models: &[NewSpace],
    kinds: &[String],
    params: &[ParamSpec],
) -> Result<Vec<NewSpace>, CliError> {
    let default_space = |kind: &str| NewSpace { kind: kind.into(), ..NewSpace::default() };
    let mut spaces = models.to_vec();
    spaces.extend(kinds.iter().map(|kind| default_space(kind)));
    if spaces.is_empty() {
        spaces.push(default_space("gradient_boosting"));
    }
    for ParamSpec { kind, name, tried } in params {
        if let Some(kind) = kind.as_ref().filter(|kind| spaces.iter().all(|space| space.kind != **kind)) {
            let message =
                format!("{kind}.{name} refers to an algorithm that is not being tuned: add --model {kind}");
            return Err(CliError::usage(message));
        }
        for space in spaces.iter_mut().filter(|space| kind.as_ref().is_none_or(|kind| *kind == space.kind)) {
            if !space.name(name, tried.clone()) {
                return Err(CliError::usage(format!("--param {name} is given twice")));
            }
        }
    }
    Ok(spaces)
}

pub(crate) async fn run(session: &Session<'_>, command: StudyCommand) -> Result<(), CliError> {
    let console = session.console;
    match command {
        StudyCommand::Ls(list_args) => {
            let page = session.client.studies(&list_args.paging()).await?;
            let headings = ["name", "id", "state", "trials", "result", "created"];
            let hint = format!(
                "no studies yet: `{} tune FILE --target COLUMN` creates one",
                session.connection.command_prefix()
            );
            listing::show(console, &list_args, &page, &headings, &hint, |study| {
                vec![
                    Cell::new(study.name.as_deref().unwrap_or("")),
                    Cell::new(study.id.short()),
                    Cell::new(state(study)),
                    right_aligned(format!("{} of {}", study.done, study.trials)),
                    Cell::new(study_score(study).unwrap_or_default()),
                    Cell::new(ago(study.created_ms)),
                ]
            })
        }
        StudyCommand::Show { study, plot } => {
            let study = session.client.study(&study, Duration::ZERO).await?;
            match plot {
                Some(path) if path.as_os_str() == "-" => {
                    return console.bytes(plot_svg(session, &study).await?.as_bytes());
                }
                Some(path) => {
                    save(&path, plot_svg(session, &study).await?.as_bytes())?;
                    console.eprint(&format!("wrote {}", path.display()));
                }
                None => {}
            }
            show(console, &study)
        }
        StudyCommand::Trials { study, output } => {
            let output = output.filter(|file| file.as_os_str() != "-");
            if let Some(path) = output.as_deref().filter(|path| is_workbook(path)) {
                let mut file = TableFile::create(path)?;
                file.convert(&session.client.trials_csv(&study).await?[..])?;
                file.finish()?;
                console.eprint(&format!("wrote {}", path.display()));
                return Ok(());
            }
            let bytes = if console.json {
                let trials = session.client.trials(&study).await?;
                if output.is_none() {
                    return console.show(&trials, String::new);
                }
                serde_json::to_vec_pretty(&trials).expect("views have string keys").into()
            } else {
                session.client.trials_csv(&study).await?
            };
            match output {
                None => console.bytes(&bytes),
                Some(file) => {
                    save(&file, &bytes)?;
                    console.eprint(&format!("wrote {}", file.display()));
                    Ok(())
                }
            }
        }
        StudyCommand::Watch { study } => {
            let (study, _) = watch(session, &study).await?;
            show(console, &study)?;
            outcome(&study)
        }
        StudyCommand::Cancel { study } => {
            let study = session.client.cancel_study(&study).await?;
            console.show(&study, || {
                format!("cancelled {}; finished work is kept", name_or_id(study.name.as_ref(), &study.id))
            })
        }
        StudyCommand::Share(args) => isolation::share(session, Collection::Studies, &args).await,
        StudyCommand::Rm { study } => listing::remove(session, RecordKind::Study, &study).await,
    }
}

/// Returns a parallel coordinates plot of all trials as SVG.
async fn plot_svg(session: &Session<'_>, study: &StudyView) -> Result<String, CliError> {
    let trials = session.client.trials(&study.id.to_string()).await?;
    let name = name_or_id(study.name.as_ref(), &study.id);
    let svg = plot::draw_study(&name, &trials.metric, &trials.items, &study.importance);
    svg.ok_or_else(|| CliError::failed(format!("{name} has fewer than two trials that can be plotted")))
}

/// Prints a study and its notes.
fn show(console: &Console, study: &StudyView) -> Result<(), CliError> {
    console.show(study, || render(console, study))?;
    if !console.json {
        NotePrinter::new(console, false).print(&study.notes);
    }
    Ok(())
}

/// Shows the progress of a study's trials and then of its final training, and returns both when they have finished.
async fn watch(session: &Session<'_>, name: &str) -> Result<(StudyView, Option<TrainingView>), CliError> {
    let machines = MachineUse::new(session);
    let study = watch_trials(session, name, &machines).await?;
    let final_training = match study.training.filter(|_| study.state == State::Succeeded) {
        Some(training) => Some(training::watch_with(session, &training.to_string(), &machines).await?),
        None => None,
    };
    // The study's result comes from the final training, so it is known only now.
    let study = session.client.study(&study.id.to_string(), Duration::ZERO).await?;
    Ok((study, final_training))
}

/// Shows the progress of a study's trials until they finish or the user presses Ctrl-C.
async fn watch_trials(
    session: &Session<'_>,
    name: &str,
    machines: &MachineUse<'_>,
) -> Result<StudyView, CliError> {
    let bar = progress::study(session.console);
    let mut reported_tenths = 0;
    let show = |study: &StudyView| {
        machines.update(study.id, study.progress, &bar);
        bar.set_length(study.trials.into());
        bar.set_position(study.done.into());
        let best = study.leaders.first().and_then(|trial| trial.score);
        let best = best.map_or("".into(), |best| format!("best selection {} {}", study.metric, number(best)));
        bar.set_message(best.clone());
        // Without a terminal, print a line for every 10% of progress.
        let tenth = u64::from(study.done) * 10 / u64::from(study.trials.max(1));
        if !session.console.show_progress && tenth > reported_tenths {
            reported_tenths = tenth;
            session.console.eprint(&format!("{} of {} trials, {best}", study.done, study.trials));
        }
    };
    let ended = tokio::select! {
        ended = session.client.watch_study(name, show) => Some(ended.map_err(CliError::from)),
        never = machines.show() => match never {},
        () = program::signal::interrupted() => None,
    };
    bar.finish_and_clear();
    ended.unwrap_or_else(|| {
        let watch_command = format!("{} study watch {}", session.connection.command_prefix(), quote(name));
        Err(CliError::interrupted(match session.connection.is_embedded() {
            true => format!("stopped. Finished work is kept; resume with\n  {watch_command}"),
            false => {
                format!("the study is still running on the cluster. Watch it again with\n  {watch_command}")
            }
        }))
    })
}

/// Returns an error if the study failed, was cancelled or has no successful trial.
fn outcome(study: &StudyView) -> Result<(), CliError> {
    match study.state {
        State::Succeeded if study.leaders.iter().all(|trial| trial.score.is_none()) => {
            let reason =
                study.leaders.first().and_then(|trial| trial.error.as_deref()).unwrap_or("no reason given");
            Err(CliError::failed(format!("every trial failed: {reason}")))
        }
        State::Succeeded | State::Running | State::Queued => Ok(()),
        State::Failed => Err(CliError::failed(format!(
            "the study failed: {}",
            study.error.as_deref().unwrap_or("no reason given")
        ))),
        State::Cancelled => {
            Err(CliError::failed("the study was cancelled")
                .hint("repeat the `dml tune` command to resume it"))
        }
    }
}

fn state(study: &StudyView) -> String {
    match study.state {
        State::Queued => "queued".into(),
        State::Running => format!("running, {:.0} %", study.progress * 100.0),
        State::Succeeded => "done".into(),
        State::Failed => "failed".into(),
        State::Cancelled => "cancelled".into(),
    }
}

/// Formats a study's status, best trials, hyperparameter importance and result.
fn render(console: &Console, study: &StudyView) -> String {
    let name = name_or_id(study.name.as_ref(), &study.id);
    let mut text = format!(
        "{name}: {} of {} by {}, {}\n",
        counted(study.done.into(), "trial"),
        study.trials,
        study.strategy.name(),
        state(study)
    );
    let leaders: Vec<&Trial> =
        study.leaders.iter().filter(|trial| trial.score.is_some()).take(MAX_SHOWN_TRIALS).collect();
    if !leaders.is_empty() {
        let multiple_algorithms = study.kinds.len() > 1;
        let score_heading = format!("selection {}", study.metric);
        let mut headings = vec!["#", "trial", &score_heading];
        headings.extend(multiple_algorithms.then_some("algorithm"));
        headings.push("hyperparameters");
        let mut table = console.table(&headings).optional(&["trial"]);
        for (rank, trial) in leaders.iter().enumerate() {
            let mut cells = vec![right_aligned(rank + 1), right_aligned(trial.number)];
            cells.push(right_aligned(trial.score.map_or("".into(), number)));
            cells.extend(multiple_algorithms.then(|| Cell::new(&trial.kind)));
            cells.push(Cell::new(hyperparameters(&trial.params).join(" ")));
            table.add_row(cells);
        }
        text.push_str(&format!("\n{table}\n\n{}\n", console.wrap(SELECTION_SCORES)));
    }
    let mut shares: Vec<_> = study.importance.iter().filter(|(_, share)| **share >= 0.01).collect();
    shares.sort_by(|a, b| b.1.total_cmp(a.1));
    if !shares.is_empty() {
        let shares = shares.into_iter().map(|(name, share)| format!("{name} {:.0} %", share * 100.0));
        text.push_str(&format!("\nhyperparameter importance: {}\n", shares.collect::<Vec<_>>().join(", ")));
        text.push_str(&format!("{}\n", console.wrap(IMPORTANCE_CAVEAT)));
    }
    if study.failed > 0 {
        let failed = study.leaders.iter().find_map(|trial| trial.error.as_deref());
        let reason = failed.map_or(String::new(), |reason| format!(": {reason}"));
        text.push_str(&format!("\n{} failed{reason}\n", counted(study.failed.into(), "trial")));
    }
    text.extend(study_result(study).map(|result| format!("\nresult: {result}\n")));
    text
}
