//! Fair scaling: the division of worker time among the deployments that have a backlog.
//!
//! Query rates are equal if each deployment gets time in proportion to its cost per query. Whole workers are too coarse
//! for that, so a deployment gets a *share* of each worker, in slots. Moving time between deployments that are both
//! assigned to a worker costs nothing, and happens continuously. Assigning another worker loads a model, so it happens
//! only when that worker is idle, or a deployment lags or is about to.
//!
//! Isolated owners get equal time, and rates are equalized only among the deployments of one owner.

use alloc::{collections::BTreeMap, string::String, vec, vec::Vec};

use crate::sort::SharedSort;

/// The relative difference between two query rates, `(max - min) / max`, from which the lower one lags.
pub const TOLERANCE: f64 = 0.2;

/// The part of its target that a deployment may lack before it gets another worker, even if it does not lag yet. Two
/// deployments that are off by this much in opposite directions are still within the tolerance.
const DEAD_BAND: f64 = 0.08;

/// The largest factor by which a measured rate corrects a cost.
const MAX_CORRECTION: f64 = 1.4;

/// The smallest share, as a part of a slot or of a smaller target. A part of a task that ran on less would hold up its
/// task for long.
const MIN_SHARE: f64 = 0.05;

/// The time for the last part on a worker that has lost its share, as a part of a slot or of a smaller total.
const DRAINING_SHARE: f64 = 0.1;

/// A worker's relation to a deployment, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Affinity {
    /// It is computing a part of a task.
    Running,
    /// It has loaded the model, or is loading it.
    Assigned,
    /// It could load the model.
    Available,
    /// It has failed to load the model, or no part is left for it.
    Unable,
}

/// A deployment with a backlog.
#[derive(Debug, Clone)]
pub(super) struct Demand {
    pub(super) owner: String,
    /// The slot time per query, once it has been measured.
    pub(super) cost: Option<f64>,
    /// The query rate since the competitors or the workers last changed, once it has been measured.
    pub(super) rate: Option<f64>,
    /// The most slots that it can use, since each part of a task runs in one slot.
    pub(super) max_slots: f64,
    /// The affinity of each worker.
    pub(super) affinity: Vec<Affinity>,
    /// The share of each worker.
    pub(super) shares: Vec<f64>,
}

impl Demand {
    /// Returns the most slots that it can use on workers with these numbers of slots.
    fn limit(&self, capacity: &[f64]) -> f64 {
        let able = capacity.iter().zip(&self.affinity).filter(|(_, affinity)| **affinity != Affinity::Unable);
        self.max_slots.min(able.map(|(slots, _)| slots).sum())
    }

    fn slots(&self) -> f64 {
        self.shares.iter().sum()
    }

    /// Returns the weight in each worker's scheduler. A worker that has lost its share still finishes its part, slowly
    /// and at the expense of the other shares, so that the rate stays as it should.
    pub(super) fn weights(&self) -> Vec<f64> {
        let workers = || self.shares.iter().zip(&self.affinity);
        let is_draining = |share: f64, affinity| share == 0.0 && affinity == Affinity::Running;
        let draining = workers().filter(|(share, affinity)| is_draining(**share, **affinity)).count() as f64;
        let slots = self.slots();
        if draining == 0.0 || slots == 0.0 {
            return self.shares.clone();
        }
        let each = (DRAINING_SHARE * slots.min(1.0)).min(slots / 2.0 / draining);
        let remaining = 1.0 - each * draining / slots;
        workers()
            .map(|(share, affinity)| if is_draining(*share, *affinity) { each } else { share * remaining })
            .collect()
    }
}

/// Returns `true` if `rate` is too far below `fastest`.
pub(super) fn lags(rate: f64, fastest: f64) -> bool {
    fastest > 0.0 && (fastest - rate) / fastest >= TOLERANCE
}

/// Moves the shares of `demands` toward equal query rates, on workers with these numbers of slots.
pub(super) fn balance(capacity: &[f64], demands: &mut [Demand]) {
    let targets = targets(capacity, demands);
    let mut allotment = Allotment { capacity, demands, targets, free: capacity.to_vec() };
    for demand in 0..allotment.demands.len() {
        allotment.trim(demand);
    }
    let mut neediest_first: Vec<usize> = (0..allotment.demands.len()).collect();
    neediest_first.shared_sort_by(|a, b| allotment.fill(*a).total_cmp(&allotment.fill(*b)));
    for demand in neediest_first {
        allotment.grow(demand);
    }
}

fn median(values: impl Iterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    Some(values.get(values.len().checked_sub(1)? / 2)?.midpoint(values[values.len() / 2]))
}

/// Returns the slots that each demand should have. What one cannot use goes to the others (max-min fairness).
fn targets(capacity: &[f64], demands: &[Demand]) -> Vec<f64> {
    let mut by_owner: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (index, demand) in demands.iter().enumerate() {
        by_owner.entry(&demand.owner).or_default().push(index);
    }
    let usable = |indices: &[usize]| indices.iter().map(|index| demands[*index].limit(capacity)).sum::<f64>();
    let mut owners: Vec<Vec<usize>> = by_owner.into_values().collect();
    owners.shared_sort_by(|a, b| usable(a).total_cmp(&usable(b)));
    let mut targets = vec![0.0; demands.len()];
    let mut slots: f64 = capacity.iter().sum();
    for (served, indices) in owners.iter().enumerate() {
        let own: Vec<&Demand> = indices.iter().map(|index| &demands[*index]).collect();
        let share = slots / (owners.len() - served) as f64;
        for (index, target) in indices.iter().zip(divide(share, capacity, &own)) {
            targets[*index] = target;
            slots -= target;
        }
    }
    targets
}

/// Divides an owner's slots among its demands, so that their query rates are equal.
fn divide(mut slots: f64, capacity: &[f64], demands: &[&Demand]) -> Vec<f64> {
    let typical_cost = median(demands.iter().filter_map(|demand| demand.cost)).unwrap_or(1.0);
    let typical_rate = median(demands.iter().filter_map(|demand| demand.rate)).filter(|rate| *rate > 0.0);
    // Cost does not include the time in which a share goes unused, as between two parts. The rate does.
    let weight = |demand: &Demand| {
        let correction = typical_rate.zip(demand.rate).map_or(1.0, |(typical, rate)| typical / rate);
        demand.cost.unwrap_or(typical_cost) * correction.clamp(1.0 / MAX_CORRECTION, MAX_CORRECTION)
    };
    let mut open: Vec<(usize, f64, f64)> = demands
        .iter()
        .enumerate()
        .map(|(index, demand)| (index, weight(demand), demand.limit(capacity)))
        .collect();
    open.shared_sort_by(|(_, weight_a, limit_a), (_, weight_b, limit_b)| {
        (limit_a / weight_a).total_cmp(&(limit_b / weight_b))
    });
    let mut targets = vec![0.0; demands.len()];
    let mut weights: f64 = open.iter().map(|(_, weight, _)| weight).sum();
    for (index, weight, limit) in open {
        targets[index] = limit.min(slots * weight / weights.max(weight));
        slots -= targets[index];
        weights -= weight;
    }
    targets
}

/// The shares while they are being adjusted.
struct Allotment<'a> {
    capacity: &'a [f64],
    demands: &'a mut [Demand],
    targets: Vec<f64>,
    /// The slots of each worker that no demand has.
    free: Vec<f64>,
}

impl Allotment<'_> {
    /// Returns the part of its target that a demand has.
    fn fill(&self, demand: usize) -> f64 {
        if self.targets[demand] > 0.0 { self.demands[demand].slots() / self.targets[demand] } else { 1.0 }
    }

    fn deficit(&self, demand: usize) -> f64 {
        self.targets[demand] - self.demands[demand].slots()
    }

    fn min_share(&self, demand: usize) -> f64 {
        MIN_SHARE * self.targets[demand].min(1.0)
    }

    /// Takes away the shares that a demand cannot use, and subtracts the rest from the free slots.
    fn trim(&mut self, index: usize) {
        let min_share = self.min_share(index);
        let demand = &mut self.demands[index];
        let mut workers: Vec<usize> = (0..self.capacity.len()).collect();
        workers.shared_sort_by_key(|worker| demand.affinity[*worker]);
        let mut usable = demand.max_slots;
        for worker in workers {
            let share = demand.shares[worker].min(usable).min(self.free[worker]);
            let is_useful = share >= min_share && demand.affinity[worker] != Affinity::Unable;
            demand.shares[worker] = if is_useful { share } else { 0.0 };
            usable -= demand.shares[worker];
            self.free[worker] -= demand.shares[worker];
        }
    }

    /// Raises a demand toward its target: with idle time first, and then with that of the fastest deployments.
    fn grow(&mut self, taker: usize) {
        if self.deficit(taker) <= 0.0 {
            return;
        }
        let affinity = self.demands[taker].affinity.clone();
        let mut workers: Vec<usize> = (0..self.capacity.len()).collect();
        workers.retain(|worker| affinity[*worker] != Affinity::Unable);
        workers.shared_sort_by(|a, b| {
            affinity[*a].cmp(&affinity[*b]).then(self.free[*b].total_cmp(&self.free[*a]))
        });
        let (assigned, others) =
            workers.split_at(workers.partition_point(|w| affinity[*w] < Affinity::Available));

        self.take_free(taker, assigned);
        let needs_workers = self.needs_workers(taker);
        let is_idle = |worker: &usize| self.free[*worker] >= self.capacity[*worker];
        let offered: Vec<usize> =
            others.iter().copied().filter(|worker| needs_workers || is_idle(worker)).collect();
        self.take_free(taker, &offered);
        self.take_surplus(taker, assigned);
        if self.needs_workers(taker) {
            self.take_surplus(taker, others);
        }
        // The surplus may all be on workers that this demand cannot use. Its donors can then take that in turn.
        if workers.len() < self.capacity.len() && self.needs_workers(taker) {
            self.take(taker, &workers, |this, donor| {
                let excess = this.fill(donor) - this.fill(taker);
                excess / (1.0 / this.targets[donor] + 1.0 / this.targets[taker])
            });
        }
    }

    fn needs_workers(&self, demand: usize) -> bool {
        let own = self.demands.iter().filter(|other| other.owner == self.demands[demand].owner);
        let fastest = own.filter_map(|other| other.rate).fold(0.0, f64::max);
        self.fill(demand) < 1.0 - DEAD_BAND
            || self.demands[demand].rate.is_some_and(|rate| lags(rate, fastest))
    }

    /// Adds up to `offered` slots of a worker to a demand's share, and returns the amount added.
    fn accept(&mut self, taker: usize, worker: usize, offered: f64) -> f64 {
        let amount = offered.min(self.deficit(taker));
        if amount <= 0.0 || self.demands[taker].shares[worker] + amount < self.min_share(taker) {
            return 0.0;
        }
        self.demands[taker].shares[worker] += amount;
        amount
    }

    fn take_free(&mut self, taker: usize, workers: &[usize]) {
        for &worker in workers {
            self.free[worker] -= self.accept(taker, worker, self.free[worker]);
        }
    }

    fn take_surplus(&mut self, taker: usize, workers: &[usize]) {
        self.take(taker, workers, |this, donor| -this.deficit(donor));
    }

    /// Moves time on `workers` to a demand from the others, each of which gives at most what it can `spare`.
    fn take(&mut self, taker: usize, workers: &[usize], spare: impl Fn(&Self, usize) -> f64) {
        let donors = (0..self.demands.len()).filter(|donor| *donor != taker && spare(self, *donor) > 0.0);
        let mut donors: Vec<(usize, f64)> = donors.map(|donor| (donor, self.fill(donor))).collect();
        donors.shared_sort_by(|(_, a), (_, b)| b.total_cmp(a));
        for (donor, _) in donors {
            let shares = &self.demands[donor].shares;
            let mut largest_first: Vec<usize> =
                workers.iter().copied().filter(|w| shares[*w] > 0.0).collect();
            largest_first.shared_sort_by(|a, b| shares[*b].total_cmp(&shares[*a]));
            for worker in largest_first {
                let offered = self.demands[donor].shares[worker].min(spare(self, donor));
                self.demands[donor].shares[worker] -= self.accept(taker, worker, offered);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn demand(cost: f64, shares: &[f64]) -> Demand {
        let affinity = |share: &f64| if *share > 0.0 { Affinity::Running } else { Affinity::Available };
        Demand {
            owner: String::new(),
            cost: Some(cost),
            rate: None,
            max_slots: f64::INFINITY,
            affinity: shares.iter().map(affinity).collect(),
            shares: shares.to_vec(),
        }
    }

    fn rounded(demand: &Demand) -> Vec<u32> {
        demand.shares.iter().map(|share| (100.0 * share + 0.5) as u32).collect()
    }

    #[test]
    fn a_difference_of_exactly_a_fifth_lags() {
        assert!(lags(80.0, 100.0) && !lags(80.1, 100.0) && !lags(0.0, 0.0));
    }

    #[test]
    fn idle_workers_are_used_before_those_of_the_leader() {
        let mut demands = [demand(1.0, &[1.0, 1.0, 0.0]), demand(1.0, &[0.0; 3])];
        balance(&[1.0; 3], &mut demands);
        assert_eq!([rounded(&demands[0]), rounded(&demands[1])], [[50, 100, 0], [50, 0, 100]]);
    }

    #[test]
    fn a_small_difference_assigns_no_worker_but_a_lag_does() {
        let mut demands = [demand(1.0, &[1.0, 0.0]), demand(1.15, &[0.0, 1.0])];
        balance(&[1.0; 2], &mut demands);
        assert_eq!(rounded(&demands[1]), [0, 100]);
        demands[1].cost = Some(1.0);
        demands[0].rate = Some(100.0);
        demands[1].rate = Some(80.0);
        balance(&[1.0; 2], &mut demands);
        assert_eq!(rounded(&demands[1]), [11, 100]);
    }

    #[test]
    fn a_new_worker_is_used_however_many_there_are() {
        let mut shares = [1.0; 50];
        shares[49] = 0.0;
        let mut demands = [demand(1.0, &shares)];
        balance(&[1.0; 50], &mut demands);
        assert_eq!(rounded(&demands[0]), [100; 50]);
    }

    #[test]
    fn time_that_one_deployment_cannot_use_goes_to_the_others() {
        let mut demands = [Demand { max_slots: 1.0, ..demand(10.0, &[0.0]) }, demand(1.0, &[0.0])];
        balance(&[4.0], &mut demands);
        assert_eq!([rounded(&demands[0]), rounded(&demands[1])], [[100], [300]]);
    }

    #[test]
    fn owners_get_equal_time_and_pass_on_what_they_cannot_use() {
        let of =
            |owner: &str, cost, max_slots| Demand { owner: owner.into(), max_slots, ..demand(cost, &[0.0]) };
        let mut demands = [of("a", 30.0, 9.0), of("a", 10.0, 9.0), of("b", 1.0, 9.0), of("c", 1.0, 1.0)];
        balance(&[9.0], &mut demands);
        assert_eq!(demands.each_ref().map(rounded), [[300], [100], [400], [100]]);
    }

    #[test]
    fn deployments_that_need_the_same_worker_share_it() {
        let restricted =
            Demand { affinity: vec![Affinity::Available, Affinity::Unable], ..demand(9.0, &[0.0; 2]) };
        let mut demands = [demand(1.0, &[1.0, 1.0]), restricted.clone(), restricted];
        (0..10).for_each(|_| balance(&[1.0; 2], &mut demands));
        assert!(
            demands[1..].iter().all(|demand| demand.shares[0] > 0.45 && demand.shares[1] == 0.0),
            "{demands:?}"
        );
    }

    proptest! {
        #[test]
        fn shares_fit_the_workers_and_level_the_rates(
            capacity in prop::collection::vec((1..5_u8).prop_map(f64::from), 1..12),
            rounds in prop::collection::vec(prop::collection::vec(1.0..1000.0, 6), 1..4),
        ) {
            let mut demands = vec![demand(1.0, &vec![0.0; capacity.len()]); 6];
            for costs in rounds {
                for _ in 0..5 {
                    for (old, cost) in demands.iter_mut().zip(&costs) {
                        *old = demand(*cost, &old.shares);
                    }
                    balance(&capacity, &mut demands);
                }
                for (worker, slots) in capacity.iter().enumerate() {
                    prop_assert!(demands.iter().map(|demand| demand.shares[worker]).sum::<f64>() <= slots + 1e-9);
                }
                let equal_rate = capacity.iter().sum::<f64>() / costs.iter().sum::<f64>();
                for (demand, cost) in demands.iter().zip(&costs) {
                    prop_assert!(!lags(demand.slots() / cost, equal_rate), "{:?}", demands);
                }
            }
        }
    }
}
