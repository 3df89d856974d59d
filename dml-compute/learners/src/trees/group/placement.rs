//! Predicts the time of a fit on a group of machines, and chooses the group and each member's chunks.
//!
//! Work is counted in the operations of [`FitHost::speed`](crate::interface::host::FitHost::speed). The work on rows is
//! measured. That of the exchanges is modeled, and corrected by a factor once a group has run.

/// The work of building, encoding and adding up one bin of a node's histogram.
const OPERATIONS_PER_BIN: f64 = 6.0;

/// The work that one worker has for each bin and leaf of a tree, however few rows there are.
const OPERATIONS_PER_SEARCHED_BIN: f64 = 6.0;

/// The lowest correction, and the power to which it is raised after each step without a group.
const MIN_CORRECTION: f64 = 0.25;
const CORRECTION_DECAY: f64 = 0.99;

/// The work of sending and receiving one message.
const OPERATIONS_PER_MESSAGE: f64 = 30_000.0;

/// The size of a bin in a message.
const BYTES_PER_BIN: f64 = 6.0;

/// The nodes that a group builds for each that one worker would, because it guesses which leaves will be split.
const SPECULATION: f64 = 1.2;

/// The factor by which rows on disk take longer than rows in memory.
const SPILL_SLOWDOWN: f64 = 2.0;

/// Speeds within this factor of each other count as equal, because a measurement is not more precise.
const SPEED_TOLERANCE: f64 = 1.6;

/// The share of the remaining time that a change of the group must save.
const MIN_SAVING: f64 = 0.08;

/// The size of a fit.
#[derive(Debug, Clone)]
pub(super) struct Workload {
    pub(super) chunks: usize,
    /// The memory for one chunk's rows.
    pub(super) chunk_bytes: f64,
    /// The bytes that a machine downloads for a chunk that is not on its disk.
    pub(super) stored_chunk_bytes: f64,
    /// The size of a binned chunk in a message.
    pub(super) binned_chunk_bytes: f64,
    /// The work of reading and binning one chunk.
    pub(super) chunk_work: f64,
    /// The work of one iteration on all rows in memory.
    pub(super) iteration_work: f64,
    /// The number of trees per iteration, their leaves, and the bins of the features that one may use.
    pub(super) trees: f64,
    pub(super) leaves: f64,
    pub(super) bins: f64,
    /// The measured time of the exchanges over the modeled one.
    pub(super) correction: f64,
}

/// The coordinator or a possible assistant.
#[derive(Debug, Clone, Default)]
pub(super) struct Machine {
    /// Operations per second.
    pub(super) speed: f64,
    pub(super) row_memory: Option<u64>,
    /// The seconds of a round trip, and per byte, between it and the coordinator.
    pub(super) round_trip: f64,
    pub(super) byte_time: f64,
    /// The chunks that it has binned, and those that it has on disk.
    pub(super) binned: Vec<usize>,
    pub(super) cached: Vec<usize>,
}

/// The members of a group, each as its index among the machines and its chunks. The coordinator is the first.
pub(super) type Placement = Vec<(usize, Vec<usize>)>;

/// The predicted seconds of a placement.
#[derive(Debug, Clone, Copy)]
pub(super) struct Prediction {
    /// For reading the chunks that its members lack.
    pub(super) loading: f64,
    /// For the rows of one iteration.
    pub(super) rows: f64,
    /// For its exchanges, before the correction.
    pub(super) exchanges: f64,
}

impl Workload {
    /// Returns the placement that finishes `iterations` first. It stays `current` unless another is clearly better.
    pub(super) fn choose(
        &self,
        machines: &[Machine],
        iterations: f64,
        current: Option<Placement>,
    ) -> Placement {
        let mut by_speed = Vec::from_iter(1..machines.len());
        by_speed.sort_by(|&a, &b| {
            let [a, b] = [&machines[a], &machines[b]];
            b.speed
                .total_cmp(&a.speed)
                .then(b.binned.len().cmp(&a.binned.len()))
                .then(a.round_trip.total_cmp(&b.round_trip))
        });
        by_speed.insert(0, 0);
        let seconds = |placement: &Placement| {
            let prediction = self.predict(machines, placement);
            let is_supplied = placement.len() == 1 && machines[0].row_memory.is_none();
            let loading = if is_supplied { self.supplied_seconds(machines) } else { prediction.loading };
            loading + iterations * self.iteration_seconds(prediction)
        };
        let placements =
            (1..=by_speed.len().min(self.chunks).max(1)).map(|size| self.divide(machines, &by_speed[..size]));
        let best = placements
            .min_by(|a, b| seconds(a).total_cmp(&seconds(b)))
            .expect("the coordinator can work alone");
        // Working alone is the only choice that involves no guess.
        let fallback = current.unwrap_or_else(|| self.divide(machines, &[0]));
        if seconds(&best) < (1.0 - MIN_SAVING) * seconds(&fallback) { best } else { fallback }
    }

    /// Returns the time in which the coordinator gets all chunks, if the others send it those that they have, binned.
    fn supplied_seconds(&self, machines: &[Machine]) -> f64 {
        let (own, others) = machines.split_first().expect("the coordinator is the first machine");
        let binning = self.chunk_work / own.speed;
        let seconds = |chunk: usize| {
            let holder =
                others.iter().find(|other| other.binned.contains(&chunk) || other.cached.contains(&chunk));
            let transfer = holder.map_or(binning, |holder| self.binned_chunk_bytes * holder.byte_time);
            transfer.clamp(binning / machines.len() as f64, binning)
        };
        (0..self.chunks).filter(|chunk| own.binned.binary_search(chunk).is_err()).map(seconds).sum()
    }

    /// Sets the work of an iteration from one on only `chunks` chunks, of which the split search does not grow with the rows.
    pub(super) fn set_iteration_work(&mut self, work: f64, chunks: usize) {
        let search = (self.trees * self.leaves * self.bins * OPERATIONS_PER_SEARCHED_BIN).min(0.8 * work);
        self.iteration_work = search + (work - search) * self.chunks as f64 / chunks as f64;
    }

    /// Learns from the measured `seconds` of an iteration: the work if there is one member, and otherwise the correction.
    pub(super) fn learn(&mut self, machines: &[Machine], placement: &Placement, seconds: f64) {
        let prediction = self.predict(machines, placement);
        if placement.len() == 1 {
            self.iteration_work *= seconds / prediction.rows;
            // The network may have been slow only for a while.
            self.correction = self.correction.powf(CORRECTION_DECAY);
        } else {
            let measured = ((seconds - prediction.rows) / prediction.exchanges).max(MIN_CORRECTION);
            self.correction = self.correction.midpoint(measured);
        }
    }

    pub(super) fn iteration_seconds(&self, prediction: Prediction) -> f64 {
        prediction.rows + self.correction * prediction.exchanges
    }

    pub(super) fn predict(&self, machines: &[Machine], placement: &Placement) -> Prediction {
        let mut prediction = Prediction { loading: 0.0, rows: 0.0, exchanges: 0.0 };
        for (index, chunks) in placement {
            let machine = &machines[*index];
            let missing = chunks.iter().filter(|chunk| machine.binned.binary_search(chunk).is_err());
            let remote = missing.clone().filter(|chunk| machine.cached.binary_search(chunk).is_err());
            let loading = missing.count() as f64 * self.chunk_work / machine.speed
                + remote.count() as f64 * self.stored_chunk_bytes * machine.byte_time;
            let share = chunks.len() as f64 / self.chunks as f64;
            let rows = share * self.iteration_work * self.slowdown(machine, chunks.len()) / machine.speed;
            prediction.loading = prediction.loading.max(loading);
            prediction.rows = prediction.rows.max(rows);
            prediction.exchanges = prediction.exchanges.max(self.exchange_seconds(machine, placement.len()));
        }
        prediction
    }

    /// Returns the factor by which a machine's memory slows it down if it has this many chunks.
    fn slowdown(&self, machine: &Machine, chunks: usize) -> f64 {
        let spills =
            machine.row_memory.is_some_and(|memory| chunks as f64 * self.chunk_bytes > memory as f64);
        if spills { SPILL_SLOWDOWN } else { 1.0 }
    }

    /// Returns the modeled time that one of `members` spends on the exchanges of an iteration.
    fn exchange_seconds(&self, machine: &Machine, members: usize) -> f64 {
        if members == 1 {
            return 0.0;
        }
        let others = (members - 1) as f64;
        // A tree is about twice as deep as a balanced one, and each round has two exchanges of half a round trip.
        let rounds = 2.0 * self.leaves.log2();
        let bins = SPECULATION * self.leaves * self.bins;
        let work = bins * OPERATIONS_PER_BIN + 2.0 * rounds * others * OPERATIONS_PER_MESSAGE;
        let bytes = bins * BYTES_PER_BIN * others / members as f64;
        self.trees * (work / machine.speed + rounds * machine.round_trip + bytes * machine.byte_time)
    }

    /// Returns true if an exchange with `other` takes less time than a whole iteration on `own`.
    pub(super) fn is_promising(&self, own: &Machine, other: &Machine) -> bool {
        let alone = self.iteration_work * self.slowdown(own, self.chunks) / own.speed;
        self.correction * self.exchange_seconds(other, 2) < alone
    }

    /// Returns true if a machine would spend more of an exchange on the network than on computing.
    pub(super) fn is_network_bound(&self, machine: &Machine) -> bool {
        let nearby = Machine { speed: machine.speed, ..Machine::default() };
        self.exchange_seconds(machine, 2) > 2.0 * self.exchange_seconds(&nearby, 2)
    }

    /// Divides the chunks among `members` by speed. Each gets first those that it has binned, then those on its disk.
    fn divide(&self, machines: &[Machine], members: &[usize]) -> Placement {
        let mut quotas = vec![0; members.len()];
        for _ in 0..self.chunks {
            let finish = |rank: usize| (quotas[rank] + 1) as f64 / machines[members[rank]].speed;
            // The coordinator is the last to get an extra chunk, because it also stores the state.
            let next = (0..members.len()).rev().min_by(|&a, &b| finish(a).total_cmp(&finish(b)));
            quotas[next.expect("a group has a member")] += 1;
        }

        let mut placement: Placement = members.iter().map(|&index| (index, Vec::new())).collect();
        let mut is_taken = vec![false; self.chunks];
        let all = Vec::from_iter(0..self.chunks);
        for preference in 0..3 {
            for ((index, chunks), &quota) in placement.iter_mut().zip(&quotas) {
                let machine = &machines[*index];
                for &chunk in [&machine.binned, &machine.cached, &all][preference] {
                    if chunks.len() < quota && is_taken.get(chunk) == Some(&false) {
                        is_taken[chunk] = true;
                        chunks.push(chunk);
                    }
                }
            }
        }
        placement.iter_mut().for_each(|(_, chunks)| chunks.sort_unstable());
        placement
    }
}

/// Replaces similar speeds by their median.
pub(super) fn equalize_speeds(machines: &mut [Machine]) {
    let mut order = Vec::from_iter(0..machines.len());
    order.sort_by(|&a, &b| machines[a].speed.total_cmp(&machines[b].speed));
    let median = machines[order[order.len() / 2]].speed;
    for machine in machines {
        if (median / SPEED_TOLERANCE..median * SPEED_TOLERANCE).contains(&machine.speed) {
            machine.speed = median;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A table on which an iteration takes one machine `seconds`.
    fn workload(seconds: f64) -> Workload {
        Workload {
            chunks: 64,
            chunk_bytes: 1e7,
            stored_chunk_bytes: 8e6,
            binned_chunk_bytes: 1.4e6,
            chunk_work: 1e8,
            iteration_work: seconds * 1e9,
            trees: 1.0,
            leaves: 31.0,
            bins: 7000.0,
            correction: 1.0,
        }
    }

    fn machines(round_trip: f64, bandwidth: f64) -> Vec<Machine> {
        let assistant = Machine { speed: 1e9, round_trip, byte_time: 1.0 / bandwidth, ..Machine::default() };
        let mut machines = vec![assistant; 8];
        machines[0] = Machine { speed: 1e9, ..Machine::default() };
        machines
    }

    #[test]
    fn a_slow_network_is_used_only_for_a_large_table() {
        let members = |seconds, machines: &[Machine]| workload(seconds).choose(machines, 1000.0, None).len();
        assert_eq!(members(0.1, &machines(0.0002, 1e9)), 8);
        assert_eq!(members(0.1, &machines(0.01, 12.5e6)), 1);
        assert_eq!(members(5.0, &machines(0.01, 12.5e6)), 8);
    }

    #[test]
    fn downloads_count_against_a_group() {
        let mut machines = machines(0.0002, 12.5e6);
        machines[0].binned = (0..64).collect();
        let alone = vec![(0, machines[0].binned.clone())];
        let members = |machines: &[Machine]| workload(1.0).choose(machines, 5.0, Some(alone.clone())).len();
        assert_eq!(members(&machines), 1);
        machines.iter_mut().for_each(|machine| machine.cached = (0..64).collect());
        assert_eq!(members(&machines), 8);
    }

    #[test]
    fn a_slow_network_gets_no_group_only_to_save_loading() {
        let mut machines = machines(0.01, 12.5e6);
        for (index, machine) in machines.iter_mut().enumerate() {
            machine.cached = (8 * index..8 * (index + 1)).collect();
        }
        let downloading = Workload { chunk_work: 1e9, ..workload(0.1) };
        assert_eq!(downloading.choose(&machines, 100.0, None).len(), 1);
    }

    #[test]
    fn shares_follow_speeds_and_a_very_slow_machine_is_left_out() {
        let mut machines = machines(0.0002, 1e9);
        machines[3].speed = 2e9;
        machines[5].speed = 2e7;
        let placement = workload(0.5).choose(&machines, 1000.0, None);
        let sizes = Vec::from_iter(placement.iter().map(|(index, chunks)| (*index, chunks.len())));
        assert_eq!(sizes, [(0, 8), (3, 16), (1, 8), (2, 8), (4, 8), (6, 8), (7, 8)]);
        let mut chunks = Vec::from_iter(placement.into_iter().flat_map(|(_, chunks)| chunks));
        chunks.sort_unstable();
        assert_eq!(chunks, Vec::from_iter(0..64));
    }

    #[test]
    fn a_group_that_proved_slow_is_dissolved() {
        let machines = machines(0.0002, 1e9);
        let group = workload(0.1).choose(&machines, 1000.0, None);
        let slow = Workload { correction: 30.0, ..workload(0.1) };
        assert_eq!(slow.choose(&machines, 1000.0, Some(group)).len(), 1);
    }

    #[test]
    fn members_keep_their_chunks_and_a_short_rest_is_not_worth_a_change() {
        let mut machines = machines(0.0002, 1e9);
        machines[0].binned = (0..64).collect();
        machines[2].cached = (50..60).collect();
        let alone = vec![(0, machines[0].binned.clone())];
        assert_eq!(workload(0.1).choose(&machines, 5.0, Some(alone.clone())), alone);
        let group = workload(0.1).choose(&machines, 1000.0, Some(alone));
        assert_eq!(group[2], (2, (50..58).collect()));
    }
}
