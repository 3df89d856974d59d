//! Runs a round of a boosted fit in steps, and chooses before each who takes part.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use dml_core::Digest;

use super::{
    assistants::{Assistants, operations_per_second},
    booster::boost,
    exchange::{Command, Group, Membership, Step, StepReport, Timeouts, encode, receive},
    placement::{Machine, Placement, Prediction, Workload, equalize_speeds},
    shard::{RowBytes, Shard, chunk_rows, loose_chunks},
    supply,
};
use crate::{
    WorkError,
    interface::host::Hosting,
    trees::{
        binning::binned::{BinnedTable, chunks::BinnedChunks},
        boosting::{
            gradient_boosting::{
                BoostedTrees, BoostingContext, BoostingState, iterations,
                whole_table::{WholeTable, boost_table},
            },
            score_update::recompute_scores,
        },
        growth::split_rules::features_per_tree,
    },
};

/// The rows of a table, and the values that a whole fit visits, below which no group can save time.
const MIN_SHARED_ROWS: f64 = 50_000.0;
const MIN_SHARED_VALUES: f64 = (1 << 28) as f64;

/// The time after which the group is reviewed, unless one period takes longer.
const STEP_SECONDS: f64 = 1.0;

/// The time for which the first rows are boosted alone, to measure the work of an iteration.
const MEASURING_TIME: Duration = Duration::from_millis(60);

/// High guesses at the work of an iteration and of binning, per value of the table, until they are measured.
const GUESSED_WORK_PER_VALUE: f64 = 5.0;
const GUESSED_BINNING_PER_VALUE: f64 = 50.0;

/// The size of a binned row in a message, apart from its bins.
const TARGET_AND_INDEX_BYTES: f64 = 12.0;

/// The shortest timeout of an exchange, and the factor by which one may take longer than predicted.
const MIN_TIMEOUT: Duration = Duration::from_secs(5);
const TIMEOUT_FACTOR: f64 = 10.0;

/// After repeated failures, the coordinator works alone for this many times as long as the last one took.
const FAILURE_BACKOFF: u32 = 10;

/// The time after which a group first measures its speeds, and the time between measurements as a multiple of one's duration.
const FIRST_SPEED_CHECK: Duration = Duration::from_secs(10);
const SPEED_CHECK_FACTOR: u32 = 100;

/// The wait for an assistant between two checks for an interrupt.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Runs the iterations of one round, which must be whole periods.
pub(crate) fn run_round(
    context: BoostingContext,
    hosting: Hosting,
    state: &BoostingState,
    range: Range<u64>,
) -> Result<BoostedTrees, WorkError> {
    // A work unit of a study runs several fits.
    let key = |iteration: u64| {
        Digest::of_value(&(hosting.rows_key, context.fit.params, context.fit.seed, iteration))
    };
    let session = hosting.host.take_session().and_then(|kept| kept.downcast::<(Digest, Session)>().ok());
    let session = session.and_then(|kept| (kept.0 == key(range.start)).then_some(kept.1));
    let mut session = session.unwrap_or_else(|| Session::new(context));
    let mut current = state.clone();
    let mut next = range.start;
    let mut stopped = false;
    while next < range.end && !stopped {
        let mut coordinator = Coordinator { context, hosting, state: &current, session: &mut session };
        let Some((end, boosted)) = coordinator.try_step(next..range.end)? else { continue };
        next = end;
        stopped = boosted.stopped;
        current = current.with_iterations(boosted)?;
    }
    if !stopped && next < iterations(context.fit.params) {
        hosting.host.keep_session(Box::new((key(next), session)));
    }
    let trees = current.ensemble.trees()[state.ensemble.trees().len()..].to_vec();
    Ok(BoostedTrees { trees, losses: current.losses, bounds: current.bounds, stopped })
}

/// The coordinator's own rows.
enum OwnRows {
    /// Chunks that no step has used.
    Loose(BinnedChunks),
    Whole(WholeTable),
    Shard(Shard),
}

impl OwnRows {
    fn chunks(&self) -> Vec<usize> {
        match self {
            Self::Loose(chunks) => chunks.indices(),
            Self::Whole(whole) => whole.table.chunks().collect(),
            Self::Shard(shard) => shard.chunks.clone(),
        }
    }

    fn into_chunks(self, wanted: &[usize]) -> BinnedChunks {
        match self {
            Self::Loose(chunks) => chunks,
            Self::Whole(whole) => BinnedChunks::of_table(&whole.table, wanted),
            Self::Shard(shard) => shard.into_chunks(wanted),
        }
    }
}

/// What the coordinator keeps from step to step.
struct Session {
    rows: OwnRows,
    assistants: Assistants,
    /// False if the fit is too small to invite any.
    is_large: bool,
    workload: Workload,
    /// True once the work of an iteration has been measured.
    is_measured: bool,
    /// True if the members' chunks are those of the last step, and cover the table.
    is_placed: bool,
    epoch: u64,
    /// The number of steps that have failed in a row.
    failures: u32,
    next_speed_check: Instant,
}

impl Session {
    fn new(context: BoostingContext) -> Self {
        let BoostingContext { fit, bins, objective } = context;
        let chunks = fit.rows.chunks();
        let trees = objective.trees_per_iteration() as f64;
        let all_bins = BinnedTable::empty(bins).bin_offsets[bins.width()];
        let used_share = features_per_tree(fit, bins.width()) as f64 / bins.width().max(1) as f64;
        let chunk_values = chunk_rows(context) * bins.width() as f64;
        let by_depth = 2.0_f64.powi(fit.params.int("max_depth").clamp(0, 30) as i32);
        let leaves = fit.params.int("max_leaves") as f64;
        let workload = Workload {
            chunks,
            chunk_bytes: chunk_rows(context) * RowBytes::new(context).total(),
            stored_chunk_bytes: chunk_values * size_of::<f64>() as f64,
            binned_chunk_bytes: chunk_values + chunk_rows(context) * TARGET_AND_INDEX_BYTES,
            chunk_work: GUESSED_BINNING_PER_VALUE * chunk_values,
            iteration_work: GUESSED_WORK_PER_VALUE * trees * chunk_values * chunks as f64,
            trees,
            leaves: if by_depth > 1.0 { leaves.min(by_depth) } else { leaves },
            bins: f64::from(all_bins) * used_share,
            correction: 1.0,
        };
        let rows = OwnRows::Loose(BinnedChunks::default());
        let values = chunk_values * chunks as f64 * trees * iterations(fit.params) as f64;
        let is_large = chunks > 1
            && chunk_rows(context) * chunks as f64 >= MIN_SHARED_ROWS
            && values >= MIN_SHARED_VALUES;
        Self {
            rows,
            assistants: Assistants::new(),
            is_large,
            workload,
            is_measured: false,
            is_placed: false,
            epoch: 0,
            failures: 0,
            next_speed_check: Instant::now() + FIRST_SPEED_CHECK,
        }
    }
}

/// The inputs of one step.
struct Coordinator<'a> {
    context: BoostingContext<'a>,
    hosting: Hosting<'a>,
    state: &'a BoostingState,
    session: &'a mut Session,
}

impl Coordinator<'_> {
    /// Runs the first periods of `range`, and returns where they end. Returns `None` if the group was lost.
    fn try_step(&mut self, range: Range<u64>) -> Result<Option<(u64, BoostedTrees)>, WorkError> {
        let started = Instant::now();
        let placement = self.place(range.start)?;
        let prediction = self.session.workload.predict(&self.machines(), &placement);
        let range = range.start..self.step_end(range, prediction);
        let is_alone = placement.len() == 1;
        match self.step(placement, prediction, range.clone()) {
            Ok(boosted) => {
                if !is_alone {
                    self.session.failures = 0;
                }
                Ok(Some((range.end, boosted)))
            }
            Err(WorkError::Unavailable(_)) if !is_alone => {
                self.abandon_group(started.elapsed());
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the end of the next step. Without a prospect of assistants, there is nothing to review.
    fn step_end(&self, range: Range<u64>, prediction: Prediction) -> u64 {
        if self.session.assistants.expected() == 0 && !self.hosting.host.awaits_offers() {
            return range.end;
        }
        let period = self.context.period();
        let periods = STEP_SECONDS / (self.session.workload.iteration_seconds(prediction) * period as f64);
        let end = range.start.saturating_add((periods as u64).max(1).saturating_mul(period));
        // A short rest would cost a step of its own.
        if end.saturating_add((end - range.start) / 2) >= range.end { range.end } else { end }
    }

    /// Dismisses all assistants, because the failure of one leaves the others in the middle of an exchange.
    fn abandon_group(&mut self, lost_time: Duration) {
        let session = &mut *self.session;
        session.failures += 1;
        let pause =
            if session.failures > 1 { FAILURE_BACKOFF * lost_time.max(MIN_TIMEOUT) } else { Duration::ZERO };
        session.assistants.dismiss_all(pause);
        session.is_placed = false;
        // The raw scores may include trees of the failed step.
        let chunks = session.rows.chunks();
        let rows = std::mem::replace(&mut session.rows, OwnRows::Loose(BinnedChunks::default()));
        session.rows = OwnRows::Loose(rows.into_chunks(&chunks));
    }

    /// Returns the coordinator and the ready assistants.
    fn machines(&self) -> Vec<Machine> {
        let own = Machine {
            speed: operations_per_second(self.hosting.host.speed()),
            row_memory: self.hosting.row_memory,
            binned: self.session.rows.chunks(),
            ..Machine::default()
        };
        let assistants = self.session.assistants.ready.iter().map(|assistant| assistant.machine());
        let mut machines = Vec::from_iter(std::iter::once(own).chain(assistants));
        equalize_speeds(&mut machines);
        machines
    }

    /// Accepts the offers of the workers with which an exchange alone takes less time than a whole iteration.
    fn poll_assistants(&mut self) {
        if !self.session.is_large {
            return;
        }
        let own = self.machines().swap_remove(0);
        let Session { assistants, workload, .. } = &mut *self.session;
        assistants.poll(self.context, self.hosting.host, |machine| {
            let is_promising = workload.is_promising(&own, machine);
            if !is_promising && workload.is_network_bound(machine) {
                self.hosting.host.report_slow_network();
            }
            is_promising
        });
    }

    /// Chooses the members for the iterations from `first` on, by their indices in [`Self::machines`].
    fn place(&mut self, first: u64) -> Result<Placement, WorkError> {
        self.poll_assistants();
        if matches!(self.session.rows, OwnRows::Loose(_)) {
            self.load_while_waiting(first)?;
        }
        let machines = self.machines();
        let members =
            machines.iter().enumerate().filter(|(index, machine)| *index == 0 || !machine.binned.is_empty());
        let current = Vec::from_iter(members.map(|(index, machine)| (index, machine.binned.clone())));
        let current = self.session.is_placed.then_some(current);
        // Assistants that become ready one after another would otherwise cause one change each.
        if let Some(current) =
            current.clone().filter(|_| self.session.assistants.is_settling() || !self.session.is_measured)
        {
            return Ok(current);
        }
        let remaining = iterations(self.context.fit.params) - first;
        let workload = &self.session.workload;
        let placement = workload.choose(&machines, remaining as f64, current);
        let is_left_out = |index: &usize| placement.iter().all(|(member, _)| member != index);
        if (1..machines.len()).filter(is_left_out).any(|index| workload.is_network_bound(&machines[index])) {
            self.hosting.host.report_slow_network();
        }
        Ok(placement)
    }

    /// Bins chunks while the assistants get ready, until the coordinator has its share, and measures its work on them.
    fn load_while_waiting(&mut self, first: u64) -> Result<(), WorkError> {
        let BoostingContext { fit, bins, .. } = self.context;
        let all = self.session.workload.chunks;
        let capacity = loose_chunks(self.context, self.hosting);
        let cached = self.hosting.host.cached_chunks();
        let binners = bins.binners();
        let mut order = cached.iter().copied().chain((0..all).filter(|chunk| !cached.contains(chunk)));
        let is_table_cached = self.hosting.row_memory.is_none() && BinnedTable::cached(fit, bins).is_some();
        if is_table_cached {
            self.session.rows = OwnRows::Whole(WholeTable::load(self.context, BinnedChunks::default())?);
            self.session.is_placed = true;
            return Ok(());
        }

        while self.session.assistants.expected() > 0 || self.hosting.host.awaits_offers() {
            let share = all.div_ceil(1 + self.session.assistants.expected()).min(capacity);
            let OwnRows::Loose(chunks) = &mut self.session.rows else { break };
            let binned = chunks.indices();
            let has_only_suppliers =
                self.session.assistants.expected() == 0 && !self.session.assistants.spare.is_empty();
            if binned.len() >= share || has_only_suppliers {
                break;
            }
            let missing = order.by_ref().filter(|chunk| binned.binary_search(chunk).is_err());
            let window = Vec::from_iter(missing.take(rayon::current_num_threads().min(share - binned.len())));
            let started = Instant::now();
            chunks.bin(fit.rows, &binners, &window, self.hosting.row_memory.is_none())?;
            let seconds = started.elapsed().as_secs_f64() / window.len() as f64;
            self.session.workload.chunk_work = seconds * self.machines()[0].speed;
            self.poll_assistants();
        }
        if self.session.assistants.expected() > 0 && !self.session.is_measured {
            self.measure(first)?;
        }
        while self.session.assistants.is_settling() {
            fit.check_interrupt()?;
            std::thread::sleep(POLL_INTERVAL);
            self.poll_assistants();
        }
        Ok(())
    }

    /// Measures the work of an iteration on the loose chunks, and discards the trees.
    fn measure(&mut self, first: u64) -> Result<(), WorkError> {
        let BoostingContext { fit, bins, .. } = self.context;
        let speed = self.machines()[0].speed;
        let OwnRows::Loose(loose) = &mut self.session.rows else { return Ok(()) };
        let chunks = loose.indices();
        let table = BinnedTable::read_chunks(fit.rows, bins, &chunks, loose)?;
        if table.rows() > 0 {
            let scores = recompute_scores(&self.state.ensemble, bins, &table, fit.rows, table.chunks())?;
            let period = first..first + self.context.period();
            let started = Instant::now();
            let mut trees = 0;
            while started.elapsed() < MEASURING_TIME {
                let (boosted, _) = boost_table(
                    self.context,
                    &table,
                    scores.clone(),
                    self.state,
                    period.clone(),
                    &mut |_| Ok(false),
                )?;
                trees += boosted.trees.len();
            }
            let workload = &mut self.session.workload;
            let work = started.elapsed().as_secs_f64() * speed * workload.trees / trees.max(1) as f64;
            workload.set_iteration_work(work, chunks.len());
            self.session.is_measured = true;
        }
        *loose = BinnedChunks::of_table(&table, &chunks);
        Ok(())
    }

    /// Runs a step on this placement, and learns from its time.
    fn step(
        &mut self,
        placement: Placement,
        prediction: Prediction,
        range: Range<u64>,
    ) -> Result<BoostedTrees, WorkError> {
        let timeout = |seconds: f64| MIN_TIMEOUT + Duration::from_secs_f64(TIMEOUT_FACTOR * seconds);
        let exchange = timeout(self.session.workload.iteration_seconds(prediction));
        let timeouts = Timeouts { loading: exchange + timeout(prediction.loading), exchange };
        let measures_speed = placement.len() > 1 && Instant::now() >= self.session.next_speed_check;
        if placement.len() == 1 {
            self.collect_table()?;
        }
        self.session.assistants.spare.clear();
        self.start_assistants(&placement, &range, timeouts, measures_speed)?;
        self.load_own_rows(&placement)?;
        self.session.is_placed = true;

        let members = &mut self.session.assistants.ready[..placement.len() - 1];
        let started = Instant::now();
        let (boosted, elapsed) = match &mut self.session.rows {
            OwnRows::Whole(whole) => {
                (whole.boost(self.context, self.state, range, &mut |_| Ok(false))?, started.elapsed())
            }
            OwnRows::Shard(shard) => {
                let others = members.iter_mut().map(|member| &mut member.offer.connection).collect();
                boost(self.context, shard, Group::new(0, others, timeouts), self.state, range)?
            }
            OwnRows::Loose(_) => unreachable!("the rows were loaded"),
        };
        if measures_speed {
            let started = Instant::now();
            self.hosting.host.measure_speed();
            self.session.next_speed_check = Instant::now() + SPEED_CHECK_FACTOR * started.elapsed();
        }
        let mut stays = Vec::new();
        for member in members {
            let report: StepReport = receive(&mut *member.offer.connection, exchange)?;
            member.offer.speed = report.speed;
            stays.push(!report.wants_to_leave);
        }

        let iterations = boosted.trees.len() as f64 / self.session.workload.trees;
        if iterations > 0.0 {
            self.learn(placement, elapsed.as_secs_f64() / iterations);
        }
        self.session.is_placed = !stays.contains(&false);
        let mut stays = stays.into_iter();
        self.session.assistants.ready.retain(|_| stays.next().unwrap_or(true));
        Ok(boosted)
    }

    /// Gets the chunks that the coordinator lacks from the workers that it will not boost with, if the table fits in memory.
    fn collect_table(&mut self) -> Result<(), WorkError> {
        let machine = self.machines().swap_remove(0);
        let host = self.hosting.host;
        let Session { rows, assistants, workload, .. } = &mut *self.session;
        if matches!(rows, OwnRows::Whole(_)) || self.hosting.row_memory.is_some() {
            return Ok(());
        }
        let own = rows.chunks();
        let mut chunks = std::mem::replace(rows, OwnRows::Loose(BinnedChunks::default())).into_chunks(&own);
        let mut recruit =
            || assistants.take_suppliers(self.context, host, |other| workload.is_promising(&machine, other));
        supply::collect(self.context, host, workload, &mut recruit, &mut chunks)?;
        *rows = OwnRows::Loose(chunks);
        Ok(())
    }

    /// Sends the step to the assistants of a placement, and dismisses those that were considered and left out.
    fn start_assistants(
        &mut self,
        placement: &Placement,
        range: &Range<u64>,
        timeouts: Timeouts,
        measures_speed: bool,
    ) -> Result<(), WorkError> {
        let session = &mut *self.session;
        let members = &placement[1..];
        let is_unchanged = session.is_placed
            && session.rows.chunks() == placement[0].1
            && (1..).zip(members).all(|(rank, (index, chunks))| {
                rank == *index && session.assistants.ready[index - 1].chunks == *chunks
            });
        let is_undecided = is_unchanged && (session.assistants.is_settling() || !session.is_measured);
        if !is_undecided {
            session.assistants.keep(members.iter().map(|(index, _)| index - 1));
        }
        session.epoch += u64::from(!is_unchanged);

        let assistants = &mut session.assistants.ready[..members.len()];
        let peers = Vec::from_iter(assistants.iter().map(|assistant| assistant.offer.peer.clone()));
        for ((rank, assistant), (_, chunks)) in (1..).zip(assistants).zip(members) {
            let membership = || Membership {
                epoch: session.epoch,
                assistants: peers.clone(),
                rank,
                chunks: chunks.clone(),
            };
            let step = Step {
                iterations: range.clone(),
                state: (!assistant.has_state).then(|| self.state.clone()),
                membership: (!is_unchanged).then(membership),
                timeouts,
                measures_speed,
            };
            assistant.offer.connection.send(&encode(&Command::Step(Box::new(step))))?;
            assistant.chunks.clone_from(chunks);
            assistant.has_state = true;
        }
        Ok(())
    }

    /// Gives the coordinator the rows of a placement. Alone and with enough memory, it takes the faster path of one table.
    fn load_own_rows(&mut self, placement: &Placement) -> Result<(), WorkError> {
        let (_, chunks) = &placement[0];
        let wants_whole = placement.len() == 1 && self.hosting.row_memory.is_none();
        let is_loaded = match &self.session.rows {
            OwnRows::Whole(_) => wants_whole,
            OwnRows::Shard(shard) => !wants_whole && shard.chunks == *chunks,
            OwnRows::Loose(_) => false,
        };
        if is_loaded {
            return Ok(());
        }
        let old = std::mem::replace(&mut self.session.rows, OwnRows::Loose(BinnedChunks::default()));
        let ready = old.into_chunks(chunks);
        let missing = chunks.len().saturating_sub(ready.indices().len());
        let started = Instant::now();
        self.session.rows = match wants_whole {
            true => OwnRows::Whole(WholeTable::load(self.context, ready)?),
            false => OwnRows::Shard(Shard::load(
                self.context,
                self.hosting,
                &self.state.ensemble,
                chunks.clone(),
                ready,
            )?),
        };
        if missing > 0 {
            let seconds = started.elapsed().as_secs_f64() / missing as f64;
            self.session.workload.chunk_work = seconds * self.machines()[0].speed;
        }
        Ok(())
    }

    /// Updates the workload from the measured `seconds` of an iteration.
    fn learn(&mut self, placement: Placement, seconds: f64) {
        let machines = self.machines();
        // The members are now the first machines, in order of rank.
        let placement = (0..).zip(placement).map(|(rank, (_, chunks))| (rank, chunks)).collect();
        self.session.workload.learn(&machines, &placement, seconds);
        self.session.is_measured = true;
    }
}
