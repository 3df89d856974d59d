//! Tests of the order in which reservations get memory, on a paused clock.

use std::time::Duration;

use dml_core::{ErrorCode, rng};
use tokio::{task::JoinHandle, time::sleep};

use super::{MemoryUse::*, *};

const MIB: u64 = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);

fn take(budget: &MemoryBudget, purpose: MemoryUse, mebibytes: u64) -> Result<Reservation, Problem> {
    let reservation = budget.reservation(purpose);
    reservation.try_grow_to(mebibytes * MIB).map(|()| reservation)
}

fn grow(reservation: Reservation, mebibytes: u64) -> JoinHandle<Result<Reservation, Problem>> {
    tokio::spawn(async move {
        reservation.grow_to(mebibytes * MIB).await?;
        Ok(reservation)
    })
}

#[tokio::test(start_paused = true)]
async fn others_pass_a_waiter_only_while_it_has_to_wait_anyway() {
    let budget = MemoryBudget::new(300 * MIB);
    let old = take(&budget, Upload, 100).unwrap();
    let large = grow(budget.reservation(Work), 280);
    sleep(SECOND).await;
    let passing = take(&budget, Request, 50).unwrap();
    drop(old);
    assert!(take(&budget, Request, 50).is_err() && take(&budget, Work, 50).is_err());
    assert!(take(&budget, Request, 2).is_ok());
    drop(passing);
    assert!(large.await.unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_full_budget_admits_only_small_requests() {
    let budget = MemoryBudget::new(300 * MIB);
    let _held = [(Model, 100), (Work, 200), (Upload, 12)]
        .map(|(purpose, size)| take(&budget, purpose, size).unwrap());
    assert!(take(&budget, Upload, 1).is_err() && take(&budget, Request, 4).is_ok());
    for (mebibytes, code) in [(200, ErrorCode::TooMuchAtOnce), (201, ErrorCode::NotEnoughMemory)] {
        let grown = grow(budget.reservation(Request), mebibytes).await.unwrap();
        assert!(grown.is_err_and(|problem| problem.is(code)));
    }
    assert_eq!((budget.waiting(), budget.refusals()), (0, 2));
}

#[tokio::test(start_paused = true)]
async fn the_youngest_of_deadlocked_reservations_aborts() {
    let budget = MemoryBudget::new(300 * MIB);
    let held = [(); 3].map(|()| take(&budget, Upload, 90).unwrap());
    let [first, second, third] = held.map(|reservation| grow(reservation, 200));
    sleep(SECOND).await;
    assert!(third.is_finished() && third.await.unwrap().is_err());
    assert!(first.await.unwrap().is_ok());
    assert!(second.await.unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_step_can_make_requests_whoever_waits_for_its_memory() {
    let budget = MemoryBudget::new(300 * MIB);
    let _step = take(&budget, Step, 200).unwrap();
    let _waiters = [(Step, 50), (Work, 300), (Upload, 150)]
        .map(|(purpose, size)| grow(budget.reservation(purpose), size));
    sleep(SECOND).await;
    assert_eq!(budget.waiting(), 3);
    assert!(budget.reserve_toward(Request, 500 * MIB).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn random_growth_stays_within_the_budget_and_always_ends() {
    let budget = MemoryBudget::new(300 * MIB);
    let activity = |seed: u64| {
        let budget = budget.clone();
        tokio::spawn(async move {
            let draw = move |index, bound| rng::below(seed, index, bound);
            sleep(Duration::from_millis(draw(0, 500))).await;
            let reservation = budget.reservation([Request, Upload, Work, Step][draw(1, 4) as usize]);
            for mebibytes in [1 + draw(2, 40), draw(3, 200)] {
                reservation.grow_to(mebibytes * MIB).await.ok()?;
                assert!(budget.lock().sum(|_| true) <= 320 * MIB);
                sleep(Duration::from_millis(draw(4, 20))).await;
            }
            Some(())
        })
    };
    let activities: Vec<_> = (0..60).map(activity).collect();
    // No wait has timed out by then.
    sleep(14 * SECOND).await;
    assert!(budget.lock().by_id.is_empty());
    let mut succeeded = 0;
    for activity in activities {
        succeeded += u64::from(activity.await.unwrap().is_some());
    }
    assert_eq!(succeeded + budget.refusals(), 60);
}

#[test]
fn small_requests_pass_a_process_that_has_outgrown_the_budget() {
    let budget = MemoryBudget::new(300 * MIB);
    let process = budget.reservation(Step);
    process.set(400 * MIB);
    let small = [(); 6].map(|()| take(&budget, Request, 4));
    assert_eq!(small.iter().flatten().count(), 5);
}

#[test]
fn what_fits_only_into_the_machine_runs_alone() {
    let budget = MemoryBudget::new(300 * MIB);
    budget.allow_overdraft(|| 1000 * MIB);
    assert!(take(&budget, Request, 900).is_err_and(|problem| problem.is(ErrorCode::NotEnoughMemory)));
    assert!(take(&budget, Work, 500).is_err());
    let _first = take(&budget, Request, 500).unwrap();
    assert!(take(&budget, Upload, 500).is_err_and(|problem| problem.is(ErrorCode::TooMuchAtOnce)));
}

#[test]
fn a_request_does_not_wait_for_its_own_model_if_the_machine_has_memory() {
    let budget = MemoryBudget::new(300 * MIB);
    budget.on_shortage(Box::new(drop));
    let _in_use = take(&budget, Cache, 200).unwrap();
    assert!(take(&budget, Request, 200).is_err());
    budget.allow_overdraft(|| 1000 * MIB);
    let _first = take(&budget, Request, 200).unwrap();
    assert!(take(&budget, Request, 200).is_err());
}
