//! Groups of threads that stand in for workers, compared with one machine.

use std::{
    any::Any,
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
        mpsc::{Receiver, RecvTimeoutError, Sender, channel},
    },
    time::Duration,
};

use dml_core::{Digest, Params, Plan, Task};

use super::{
    assist,
    exchange::{Command, Group, Membership, Ready, Step, StepReport, Timeouts, Welcome, encode, receive},
    shard::Shard,
};
use crate::{
    Block, Fit, Learner, Moments, Reduced, Rows, WorkError,
    interface::host::{Connection, FitHost, Hosting, Offer, Peer, SpillStore, Spilled},
    testing::{TestTable, WeightedTable, block, noise},
    trees::{
        TreeEnsemble,
        binning::binned::chunks::BinnedChunks,
        boosting::{
            gradient_boosting::{
                BoostingContext, BoostingPartial, BoostingState, GradientBoosting, bins, iterations,
                testing::{parse, table},
            },
            objective::BoostingObjective,
        },
    },
};

const CHUNKS: usize = 12;
const TIMEOUT: Duration = Duration::from_secs(600);

/// One end of a connection. It counts the bytes that it sends, and breaks once `lifetime` messages have been sent.
struct Pipe {
    outgoing: Sender<Vec<u8>>,
    incoming: Receiver<Vec<u8>>,
    sent: Arc<AtomicUsize>,
    lifetime: usize,
}

fn pipes() -> [Pipe; 2] {
    let ((to_b, from_a), (to_a, from_b)) = (channel(), channel());
    [(to_b, from_b), (to_a, from_a)].map(|(outgoing, incoming)| Pipe {
        outgoing,
        incoming,
        sent: Arc::default(),
        lifetime: usize::MAX,
    })
}

fn closed() -> WorkError {
    WorkError::Unavailable("closed".into())
}

impl Connection for Pipe {
    fn send(&mut self, message: &[u8]) -> Result<(), WorkError> {
        self.lifetime = self.lifetime.checked_sub(1).ok_or_else(closed)?;
        self.sent.fetch_add(message.len(), Relaxed);
        self.outgoing.send(message.to_vec()).map_err(|_| closed())
    }

    fn receive(&mut self, timeout: Duration) -> Result<Option<Vec<u8>>, WorkError> {
        match self.incoming.recv_timeout(timeout) {
            Err(RecvTimeoutError::Timeout) => Ok(None),
            result => result.map(Some).map_err(|_| closed()),
        }
    }
}

/// A disk that records the size of its largest write.
#[derive(Default)]
struct Disk(AtomicUsize);

impl SpillStore for Disk {
    fn write(&self, bytes: &[u8]) -> Result<Box<dyn Spilled>, WorkError> {
        self.0.fetch_max(bytes.len(), Relaxed);
        Ok(Box::new(bytes.to_vec()))
    }
}

impl Spilled for Vec<u8> {
    fn read(&self) -> Result<Vec<u8>, WorkError> {
        Ok(self.clone())
    }
}

/// The ends of connections between assistants that have not been picked up, by epoch and by the names of both.
type Switchboard = Mutex<BTreeMap<(u64, String, String), Pipe>>;

struct Worker<'a> {
    peer: Peer,
    table: WeightedTable<'a>,
    row_memory: Option<u64>,
    disk: Arc<Disk>,
    switchboard: &'a Switchboard,
    sent: Arc<AtomicUsize>,
    session: Mutex<Option<Box<dyn Any + Send>>>,
    offers: Mutex<Vec<Offer>>,
    wants_to_leave: AtomicBool,
    /// The number of steps that it has completed as an assistant.
    steps: AtomicUsize,
    /// The time that it takes to read a chunk, and the number that it has read.
    read_time: Duration,
    reads: AtomicUsize,
}

impl Rows for Worker<'_> {
    fn chunks(&self) -> usize {
        self.table.chunks()
    }

    fn block(&self, chunk: usize) -> Result<Arc<Block>, WorkError> {
        self.reads.fetch_add(1, Relaxed);
        std::thread::sleep(self.read_time);
        self.table.block(chunk)
    }

    fn sample(&self) -> Result<Block, WorkError> {
        self.table.sample()
    }

    fn width(&self) -> usize {
        self.table.width()
    }

    fn class_rows(&self) -> Vec<u64> {
        self.table.class_rows()
    }

    fn target(&self) -> Option<Moments> {
        self.table.target()
    }

    fn weights(&self, rows: &[u64]) -> Result<Option<Vec<f64>>, WorkError> {
        self.table.weights(rows)
    }

    fn weight_moments(&self) -> Option<Moments> {
        self.table.weight_moments()
    }

    fn feature_names(&self) -> Vec<String> {
        self.table.feature_names()
    }

    fn hosting(&self) -> Option<Hosting<'_>> {
        let has_room = self.row_memory != Some(0);
        Some(Hosting { host: self, row_memory: self.row_memory, has_room, rows_key: Digest::of(b"rows") })
    }
}

impl FitHost for Worker<'_> {
    fn take_session(&self) -> Option<Box<dyn Any + Send>> {
        self.session.lock().unwrap().take()
    }

    fn keep_session(&self, session: Box<dyn Any + Send>) {
        *self.session.lock().unwrap() = Some(session);
    }

    fn reserve(&self, bytes: u64) -> u64 {
        bytes
    }

    fn can_spill(&self, _: u64) -> bool {
        true
    }

    fn spill_store(&self) -> Option<Arc<dyn SpillStore>> {
        Some(self.disk.clone())
    }

    /// So high that the modeled exchanges cost nothing, and any group is worth forming.
    fn speed(&self) -> u32 {
        u32::MAX
    }

    fn measure_speed(&self) {}

    fn cached_chunks(&self) -> Vec<usize> {
        vec![2, 3, 7]
    }

    fn invite(&self) {}

    fn awaits_offers(&self) -> bool {
        false
    }

    fn take_offers(&self) -> Vec<Offer> {
        std::mem::take(&mut self.offers.lock().unwrap())
    }

    fn report_slow_network(&self) {}

    fn connect(&self, epoch: u64, peer: &Peer) -> Result<Box<dyn Connection>, WorkError> {
        let mut switchboard = self.switchboard.lock().unwrap();
        let waiting = switchboard.remove(&(epoch, self.peer.name.clone(), peer.name.clone()));
        let own = waiting.unwrap_or_else(|| {
            let [own, theirs] = pipes();
            switchboard.insert((epoch, peer.name.clone(), self.peer.name.clone()), theirs);
            own
        });
        Ok(Box::new(Pipe { sent: self.sent.clone(), ..own }))
    }

    fn wants_to_leave(&self) -> bool {
        self.steps.fetch_add(1, Relaxed);
        self.wants_to_leave.load(Relaxed)
    }
}

/// A fit, and the network between its workers.
struct Job<'a> {
    table: &'a Block,
    classes: usize,
    weights: Option<&'a [f64]>,
    params: Params,
    rounds: u32,
    switchboard: Switchboard,
}

impl<'a> Job<'a> {
    fn new(table: &'a Block, classes: usize, given: &str) -> Self {
        Self { table, classes, weights: None, params: parse(given), rounds: 2, switchboard: Mutex::default() }
    }

    fn rows(&self) -> WeightedTable<'a> {
        WeightedTable(TestTable::new(self.table, CHUNKS, self.classes), self.weights)
    }

    fn worker(&self, index: usize, row_memory: Option<u64>) -> Worker<'_> {
        Worker {
            peer: Peer { name: format!("w{index}"), address: SocketAddr::from(([127, 0, 0, 1], 0)) },
            table: self.rows(),
            row_memory,
            disk: Arc::default(),
            switchboard: &self.switchboard,
            sent: Arc::default(),
            session: Mutex::default(),
            offers: Mutex::default(),
            wants_to_leave: AtomicBool::new(false),
            steps: AtomicUsize::new(0),
            read_time: Duration::ZERO,
            reads: AtomicUsize::new(0),
        }
    }

    fn fit<'f>(&'f self, rows: &'f dyn Rows) -> Fit<'f> {
        let task = if self.classes == 0 { Task::Regression } else { Task::Classification };
        let plan = Plan { rounds: self.rounds, units: 1, fold: true };
        Fit { task, classes: self.classes, params: &self.params, seed: 5, plan, rows }
    }

    /// Runs all rounds as the worker with the lease would, and calls `before_round` with the number of each.
    fn train(&self, rows: &dyn Rows, mut before_round: impl FnMut(u32)) -> TreeEnsemble {
        let fit = self.fit(rows);
        let mut state = GradientBoosting.start(&fit).unwrap();
        for round in 0.. {
            before_round(round);
            let partial = GradientBoosting.unit(&fit, round, 0, &state).unwrap();
            match GradientBoosting.fold(&fit, round, state, vec![partial]).unwrap() {
                Reduced::Next(next) => state = next,
                Reduced::Done(model) => return model,
            }
        }
        unreachable!()
    }

    /// Returns the state after all iterations, which run in one step on a worker without a host.
    fn state_of_one_machine(&self) -> BoostingState {
        let rows = self.rows();
        let fit = Fit { plan: Plan { rounds: 1, units: 1, fold: true }, ..self.fit(&rows) };
        let state = GradientBoosting.start(&fit).unwrap();
        let BoostingPartial::Growth(boosted) = GradientBoosting.unit(&fit, 0, 0, &state).unwrap();
        state.with_iterations(boosted).unwrap()
    }

    /// Returns the state after all iterations, which `workers` run in two steps with the given chunks.
    fn state_of_group(&self, workers: &[Worker], chunks: &[Vec<usize>]) -> BoostingState {
        let fit = self.fit(&workers[0]);
        let context = BoostingContext {
            fit: &fit,
            bins: &bins(&fit).unwrap(),
            objective: &BoostingObjective::new(&fit).unwrap(),
        };
        let timeouts = Timeouts { loading: TIMEOUT, exchange: TIMEOUT };
        let assistants = Vec::from_iter(workers[1..].iter().map(|worker| worker.peer.clone()));
        std::thread::scope(|scope| {
            let mut connections: Vec<Box<dyn Connection>> = Vec::new();
            for worker in &workers[1..] {
                let [own, theirs] = pipes();
                scope.spawn(move || {
                    assist(&self.fit(worker), Box::new(Pipe { sent: worker.sent.clone(), ..theirs }))
                });
                connections.push(Box::new(Pipe { sent: workers[0].sent.clone(), ..own }));
                connections
                    .last_mut()
                    .unwrap()
                    .send(&encode(&Welcome { bins: context.bins, chunks: 2 }))
                    .unwrap();
                receive::<Ready>(&mut **connections.last_mut().unwrap(), TIMEOUT).unwrap();
            }

            let mut state = GradientBoosting.start(&fit).unwrap();
            let hosting = workers[0].hosting().unwrap();
            let mut shard =
                Shard::load(context, hosting, &state.ensemble, chunks[0].clone(), BinnedChunks::default())
                    .unwrap();
            let all = iterations(&self.params);
            let middle = context.period().min(all);
            for range in [0..middle, middle..all] {
                for (rank, connection) in (1..).zip(&mut connections) {
                    let membership = Membership {
                        epoch: 0,
                        assistants: assistants.clone(),
                        rank,
                        chunks: chunks[rank].clone(),
                    };
                    let is_first = range.start == 0;
                    let (state, membership) =
                        (is_first.then(|| state.clone()), is_first.then_some(membership));
                    connection
                        .send(&encode(&Command::Step(Box::new(Step {
                            iterations: range.clone(),
                            state,
                            membership,
                            timeouts,
                            measures_speed: false,
                        }))))
                        .unwrap();
                }
                let group = Group::new(0, connections.iter_mut().collect(), timeouts);
                let (boosted, _) = super::booster::boost(context, &mut shard, group, &state, range).unwrap();
                state = state.with_iterations(boosted).unwrap();
                for connection in &mut connections {
                    receive::<StepReport>(&mut **connection, TIMEOUT).unwrap();
                }
            }
            state
        })
    }
}

/// Deals out the chunks in turn.
fn deal(members: usize) -> Vec<Vec<usize>> {
    Vec::from_iter((0..members).map(|rank| Vec::from_iter((rank..CHUNKS).step_by(members))))
}

const OPTIONS: [(usize, &str); 19] = [
    (0, "n_estimators=12,max_leaves=16"),
    (2, "n_estimators=12,max_leaves=16,min_samples_leaf=2"),
    (0, "monotone.x1=1,l1_regularization=0.5,max_features=0.5"),
    (2, "random_splits=true,colsample_bytree=0.7"),
    (0, "linear_trend=true,subsample=0.8"),
    (0, "linear_trend=true,objective=huber,early_stopping=true,keep_best=true,max_leaves=2"),
    (0, "random_strength=2.0,subsample=0.8"),
    (2, "random_strength=2.0,colsample_bytree=0.5,learning_rate=1.0,n_estimators=14"),
    (17, "random_strength=2.0,class_weight=balanced,n_estimators=2"),
    (5, "early_stopping=true,keep_best=true,subsample=0.8,max_depth=2"),
    (2, "early_stopping=true,learning_rate=1.0,n_estimators=60,max_leaves=31,min_samples_leaf=1"),
    (0, "gradient_sampling=0.3,n_estimators=10"),
    (2, "gradient_sampling=0.3,n_estimators=10,early_stopping=true,random_strength=1.0"),
    (4, "gradient_sampling=0.4,n_estimators=6,learning_rate=0.2,subsample=0.8"),
    (0, "gradient_sampling=0.9,learning_rate=0.4,objective=poisson"),
    (2, "gradient_sampling=0.3,class_weight.0=20,monotone.x1=1"),
    (0, "objective=tweedie,early_stopping=true,min_child_weight=15,min_split_gain=0.5"),
    (0, "monotone.x0=-1,random_splits=true,max_delta_step=0.5"),
    (0, "max_leaves=200,min_samples_leaf=2,l2_regularization=0"),
];

/// Calls `check` with a small job for each of [`OPTIONS`], with and without weights.
fn for_all_options(check: impl Fn(&Job) -> bool) {
    let weights: Vec<f64> = (0..900).map(|row| libm::exp(2.0 * noise(row, 30))).collect();
    for (classes, given) in OPTIONS {
        let table = table(900, 6, classes);
        for weights in [None, Some(&weights[..])] {
            let job = Job {
                weights,
                ..Job::new(&table, classes, &format!("n_estimators=3,max_leaves=8,max_bins=24,{given}"))
            };
            assert!(super::can_shard(&job.params) || given.contains("huber"));
            let is_equal = !super::can_shard(&job.params) || check(&job);
            assert!(is_equal, "{classes} classes, {given}, weights: {}", weights.is_some());
        }
    }
}

#[test]
fn any_group_grows_the_trees_of_one_machine() {
    for_all_options(|job| {
        let expected = job.state_of_one_machine();
        let unequal = vec![vec![5], vec![0, 1, 2, 3, 4, 6, 7, 8], vec![9, 10, 11]];
        // Eight members are more than there are features.
        [deal(1), unequal, deal(8)].iter().all(|chunks| {
            let workers = Vec::from_iter((0..chunks.len()).map(|index| job.worker(index, None)));
            job.state_of_group(&workers, chunks) == expected
        })
    });
}

#[test]
fn rows_on_disk_give_the_trees_of_rows_in_memory() {
    for_all_options(|job| {
        let expected = job.train(&job.rows(), |_| {});
        let trains_alone = [1, 40_000].into_iter().all(|memory| {
            let worker = job.worker(0, Some(memory));
            job.train(&worker, |_| {}) == expected && worker.disk.0.load(Relaxed) > 0
        });
        let workers = [job.worker(0, None), job.worker(1, Some(1))];
        trains_alone && job.state_of_group(&workers, &deal(2)) == job.state_of_one_machine()
    });
}

#[test]
fn a_group_samples_a_sparse_table_like_one_machine() {
    let table = block(3000, |row| {
        let x: Vec<f64> = (0..64).map(|column| (noise(row, column) - 0.9).max(0.0)).collect();
        let y = 10.0 * x[..9].iter().sum::<f64>() + noise(row, 99);
        (x, y)
    });
    let job = Job::new(&table, 0, "n_estimators=6,max_leaves=6,gradient_sampling=0.3");
    let workers = [job.worker(0, None), job.worker(1, None)];
    assert!(job.state_of_group(&workers, &deal(2)) == job.state_of_one_machine());
}

#[test]
fn degenerate_tables_give_the_same_model_on_disk() {
    let one = block(1, |_| (vec![3.0], 7.0));
    let constant = block(50, |row| (vec![1.0, f64::NAN], noise(row, 0)));
    let huge = block(50, |row| (vec![row as f64], if row % 2 == 0 { f64::MAX } else { -f64::MAX }));
    let single = block(20, |row| (vec![noise(row, 0)], 0.0));
    for (table, classes) in [(&one, 0), (&constant, 0), (&huge, 0), (&single, 1), (&single, 2), (&single, 3)]
    {
        let job = Job::new(table, classes, "n_estimators=9");
        assert_eq!(job.train(&job.worker(0, Some(1)), |_| {}), job.train(&job.rows(), |_| {}));
    }
}

/// With only three groups of rows, the validation set may be empty. A fit then trains on all rows for all iterations.
#[test]
fn a_group_holds_out_the_same_rows_as_one_machine_even_if_there_are_none() {
    let mut table = table(600, 3, 0);
    let from_all = Job::new(&table, 0, "n_estimators=6").state_of_one_machine().ensemble;
    let mut without_validation = 0;
    for others in 0..8 {
        table.together = (0..600).map(|row| others * 3 + row % 3).collect();
        let job = Job::new(&table, 0, "n_estimators=6,early_stopping=true");
        let expected = job.state_of_one_machine();
        let workers = [job.worker(0, None), job.worker(1, None)];
        assert_eq!(job.state_of_group(&workers, &deal(2)), expected, "{others}");
        without_validation += usize::from(expected.ensemble == from_all);
    }
    assert!((1..8).contains(&without_validation), "{without_validation}");
}

#[test]
fn a_worker_without_room_for_rows_does_not_assist() {
    let table = table(900, 6, 0);
    let job = Job::new(&table, 0, "n_estimators=3");
    let worker = job.worker(1, Some(0));
    let fit = job.fit(&worker);
    let [mut own, theirs] = pipes();
    own.send(&encode(&Welcome { bins: &*bins(&fit).unwrap(), chunks: 0 })).unwrap();
    assert!(assist(&fit, Box::new(theirs)).is_err_and(|error| error.to_string().contains("memory")));
    assert!(receive::<Ready>(&mut own, Duration::ZERO).is_err());
}

#[test]
fn a_sparse_table_stays_sparse_in_memory_and_on_disk() {
    let (rows, width) = (6000, 200);
    let table = block(rows, |row| {
        let value =
            |column| if noise(row, column) > 0.96 { (5.0 * noise(row, 500 + column)).round() } else { 0.0 };
        let mut x = Vec::from_iter((0..width as u64).map(value));
        let y = f64::from(x[..40].iter().sum::<f64>() + noise(row, 999) > 0.0);
        x[1] = if row % 50 == 0 { f64::NAN } else { x[1] };
        (x, y)
    });
    for given in ["subsample=0.9", "gradient_sampling=0.4,colsample_bytree=0.5,early_stopping=true"] {
        let job = Job::new(&table, 2, &format!("n_estimators=8,min_samples_leaf=3,{given}"));
        let expected = job.state_of_one_machine();
        // Dense bins would take two bytes per value.
        let workers = [None, Some((rows * width / 2) as u64), Some(1)];
        let workers = Vec::from_iter((0..).zip(workers).map(|(index, memory)| job.worker(index, memory)));
        assert!(job.state_of_group(&workers, &deal(3)) == expected, "{given}");
        assert_eq!(workers[1].disk.0.load(Relaxed), 0, "{given}");
        assert!((1..rows / CHUNKS * width / 2).contains(&workers[2].disk.0.load(Relaxed)), "{given}");
    }
}

#[test]
fn a_member_of_a_larger_group_sends_no_more_than_a_histogram_per_node() {
    let table = table(24_000, 24, 0);
    let job = Job::new(&table, 0, "n_estimators=2,max_leaves=16");
    let [two, four, twelve] = [2, 4, 12].map(|members| {
        let workers = Vec::from_iter((0..members).map(|index| job.worker(index, None)));
        job.state_of_group(&workers, &deal(members));
        workers.iter().map(|worker| worker.sent.load(Relaxed)).max().unwrap()
    });
    // One of two members sends half of each histogram.
    assert!(four < 2 * two && twelve < 2 * two, "{two}, {four}, {twelve}");
}

#[test]
fn assistants_may_join_leave_and_fail_at_any_time() {
    // The fit is large enough to invite assistants only because it could have many iterations.
    let table = table(60_000, 5, 2);
    let given = "n_estimators=1000,learning_rate=0.5,max_leaves=31,max_bins=32,early_stopping=true";
    let job = Job { rounds: 500, ..Job::new(&table, 2, given) };
    let expected = job.train(&job.rows(), |_| {});

    let workers = Vec::from_iter((0..5).map(|index| job.worker(index, None)));
    workers[2].wants_to_leave.store(true, Relaxed);
    let model = std::thread::scope(|scope| {
        let job = &job;
        let offer = |index: usize, lifetime: usize| {
            let worker = &workers[index];
            let [own, mut theirs] = pipes();
            scope.spawn(move || {
                theirs.receive(TIMEOUT)?;
                assist(&job.fit(worker), Box::new(Pipe { lifetime, ..theirs }))
            });
            workers[0].offers.lock().unwrap().push(Offer {
                peer: worker.peer.clone(),
                speed: worker.speed(),
                round_trip: Duration::ZERO,
                bandwidth: f64::MAX,
                cached_chunks: Vec::new(),
                connection: Box::new(own),
            });
        };
        let model = job.train(&workers[0], |round| match round {
            // The first assistant fails in the middle of a tree of the third round.
            0 => [(1, 60), (2, usize::MAX)].into_iter().for_each(|(index, lifetime)| offer(index, lifetime)),
            5 => [3, 4].into_iter().for_each(|index| offer(index, usize::MAX)),
            _ => {}
        });
        workers[0].offers.lock().unwrap().clear();
        model
    });
    assert!(model == expected);
    assert_eq!(workers[2].steps.load(Relaxed), 1);
    assert!((1..5).contains(&workers[1].steps.load(Relaxed)));
}

#[test]
fn workers_that_are_too_far_for_a_group_bin_the_table_even_if_some_fail() {
    let table = table(60_000, 5, 2);
    let given = "n_estimators=1000,learning_rate=0.5,max_leaves=31,max_bins=32,early_stopping=true";
    let job = Job::new(&table, 2, given);
    let expected = job.train(&job.rows(), |_| {});

    let coordinator = Worker { read_time: Duration::from_secs(1), ..job.worker(0, None) };
    let suppliers = Vec::from_iter((1..4).map(|index| job.worker(index, None)));
    let model = std::thread::scope(|scope| {
        let job = &job;
        // The first fails after one chunk, and the last never responds.
        let mut silent = Vec::new();
        for (worker, lifetime) in suppliers.iter().zip([2, usize::MAX, 0]) {
            let [own, mut theirs] = pipes();
            if lifetime == 0 {
                silent.push(theirs);
            } else {
                scope.spawn(move || {
                    theirs.receive(TIMEOUT)?;
                    assist(&job.fit(worker), Box::new(Pipe { lifetime, ..theirs }))
                });
            }
            coordinator.offers.lock().unwrap().push(Offer {
                peer: worker.peer.clone(),
                speed: worker.speed(),
                round_trip: Duration::from_secs(1),
                bandwidth: 1e5,
                cached_chunks: (0..CHUNKS).collect(),
                connection: Box::new(own),
            });
        }
        let one_thread = rayon::ThreadPoolBuilder::new().num_threads(1).build().unwrap();
        one_thread.install(|| job.train(&coordinator, |_| {}))
    });
    assert!(model == expected);
    assert!((2..CHUNKS).contains(&coordinator.reads.load(Relaxed)));
    assert!(suppliers.iter().all(|worker| worker.steps.load(Relaxed) == 0));
}
