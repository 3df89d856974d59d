//! Tests of admission and time slicing, on a paused clock.

use dml_core::lease::WorkUnit;
use tokio::time::sleep;

use super::*;

fn table(slots: u32) -> Arc<SlotTable> {
    let mut idle = WorkerResources::default();
    idle.slots = slots;
    idle.memory = 100;
    idle.free_memory = 100;
    let table = Arc::new(SlotTable::new(idle, MemoryBudget::new(100)));
    let rotating = table.clone();
    tokio::spawn(async move { rotating.rotate().await });
    table
}

fn lease(root: &str, unit: u32) -> Lease {
    let root = Digest::of(root.as_bytes());
    Lease { slot: Slot { job: root, round: 0, piece: WorkUnit::Unit(unit) }, root, epoch: 1 }
}

fn admit(
    table: &Arc<SlotTable>,
    lease: Lease,
    priority: i32,
    memory: u64,
) -> Result<UnitPermit, NotAdmitted> {
    let mut class = JobClass { priority, ..Default::default() };
    class.requirements.memory = memory;
    table.admit(lease, Duration::from_secs(20), class)
}

fn start(table: &Arc<SlotTable>, root: &str, unit: u32, priority: i32) -> UnitPermit {
    admit(table, lease(root, unit), priority, 0).unwrap()
}

fn preemption_terms(table: &SlotTable) -> Option<Preemption> {
    table.claim("w", None)?.preemption
}

/// Returns the number of the next 100 time slices in which each unit runs.
async fn shares<const N: usize>(units: [&UnitPermit; N]) -> [u32; N] {
    let mut shares = [0; N];
    for _ in 0..100 {
        sleep(TIME_SLICE).await;
        for (share, unit) in shares.iter_mut().zip(units) {
            *share += u32::from(!unit.interrupt.is_suspended());
        }
    }
    shares
}

#[tokio::test(start_paused = true)]
async fn a_new_job_runs_first_and_then_shares_equally() {
    let table = table(1);
    let old = start(&table, "old", 0, 0);
    assert!(table.claim("w", None).is_none(), "a short unit is not suspended");
    sleep(Duration::from_secs(600)).await;
    assert_eq!(preemption_terms(&table), Some(Preemption::new(0, vec![lease("old", 0).root])));
    let new = start(&table, "new", 0, 0);
    sleep(MAX_LAG - TIME_SLICE).await;
    assert!(old.interrupt.is_suspended() && !new.interrupt.is_suspended());
    assert_eq!((table.resources().busy, table.resources().suspended), (1, 1));
    assert!(shares([&old, &new]).await.iter().all(|share| (48..=52).contains(share)));
    drop(new);
    assert!(!old.interrupt.is_suspended());
}

#[tokio::test(start_paused = true)]
async fn a_stream_of_short_units_gets_no_more_than_its_share() {
    let table = table(1);
    let long = start(&table, "long", 0, 0);
    let mut turns = 0;
    for unit in 0..200 {
        let _short = start(&table, "short", unit, 0);
        turns += u32::from(!long.interrupt.is_suspended());
        sleep(TIME_SLICE / 2).await;
    }
    assert!((90..=110).contains(&turns), "{turns}");
}

fn start_as(table: &Arc<SlotTable>, owner: &str, root: &str, priority: i32) -> UnitPermit {
    let class = JobClass { owner: owner.into(), priority, ..Default::default() };
    table.admit(lease(root, 0), Duration::from_secs(20), class).unwrap()
}

#[tokio::test(start_paused = true)]
async fn an_owner_with_one_job_gets_as_much_time_as_one_with_many_urgent_ones() {
    let table = table(1);
    let _many = ["1", "2", "3", "4", "5"].map(|root| start_as(&table, "a", root, 9));
    sleep(LONG_UNIT).await;
    let terms = preemption_terms(&table).unwrap();
    assert_eq!((terms.min_priority, terms.served_owners["a"]), (i32::MIN, None));
    let single = start_as(&table, "b", "6", 0);
    let [share] = shares([&single]).await;
    assert!((48..=52).contains(&share), "{share}");
}

#[tokio::test(start_paused = true)]
async fn an_owner_can_take_busy_slots_up_to_its_share() {
    let table = table(4);
    let _first = ["1", "2", "3", "4"].map(|root| start_as(&table, "a", root, 9));
    sleep(LONG_UNIT).await;
    let is_served = || preemption_terms(&table).unwrap().served_owners.contains_key("b");
    let one = start_as(&table, "b", "5", 0);
    assert!(!is_served());
    let two = start_as(&table, "b", "6", 0);
    assert!(is_served());
    assert_eq!(shares([&one, &two]).await, [100, 100]);
    let loads = table.claim("w", None).unwrap().loads;
    assert!(loads["b"].slots == 2 && loads["b"].service < loads["a"].service);
}

#[tokio::test(start_paused = true)]
async fn a_higher_priority_takes_every_slot() {
    let table = table(2);
    let low = [0, 1].map(|unit| start(&table, "low", unit, 0));
    sleep(LONG_UNIT).await;
    let first = start(&table, "high", 0, 1);
    assert_eq!(preemption_terms(&table), Some(Preemption::new(0, vec![lease("low", 0).root])));
    let second = start(&table, "high", 1, 1);
    assert_eq!(preemption_terms(&table).map(|terms| terms.min_priority), Some(1));
    assert_eq!(shares([&low[0], &low[1], &first, &second]).await, [0, 0, 100, 100]);
}

#[tokio::test(start_paused = true)]
async fn a_unit_is_given_back_after_waiting_much_longer_than_it_ran() {
    let table = table(1);
    let low = start(&table, "low", 0, 0);
    sleep(Duration::from_secs(10)).await;
    let _high = start(&table, "high", 0, 1);
    sleep(Duration::from_secs(99)).await;
    assert!(low.interrupt.check_cancelled().is_ok());
    sleep(Duration::from_secs(2)).await;
    assert!(low.interrupt.check_cancelled().is_err());
}

#[tokio::test(start_paused = true)]
async fn the_number_of_suspended_units_is_limited() {
    let table = table(1);
    let _sharing = ["a", "b", "c", "d"].map(|root| start(&table, root, 0, 0));
    sleep(LONG_UNIT).await;
    assert_eq!(preemption_terms(&table).map(|terms| terms.min_priority), Some(1));
    let _urgent = start(&table, "e", 0, 1);
    assert!(table.claim("w", None).is_none());
}

#[tokio::test]
async fn memory_is_reserved_until_the_unit_ends() {
    let table = table(4);
    let first = admit(&table, lease("a", 0), 0, 60).unwrap();
    assert_eq!(admit(&table, lease("a", 1), 0, 60).err(), Some(NotAdmitted::Busy));
    let free_memory = |finishing| table.claim("w", finishing).unwrap().resources.free_memory;
    assert_eq!((free_memory(None), free_memory(Some(lease("a", 0).slot))), (40, 100));
    drop(first);
    assert!(admit(&table, lease("a", 1), 0, 100).is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_unit_waits_for_requests_but_not_for_deployed_models() {
    let table = table(1);
    let [model, request] =
        [MemoryUse::Model, MemoryUse::Request].map(|purpose| table.budget.reservation(purpose));
    model.set(30);
    request.set(30);
    assert_eq!(admit(&table, lease("a", 0), 0, 71).err(), Some(NotAdmitted::Busy));
    let unit = admit(&table, lease("a", 0), 0, 70).unwrap();
    assert!(tokio::time::timeout(MAX_LAG, unit.reserve_memory()).await.is_err());
    drop(request);
    assert!(unit.reserve_memory().await.is_ok_and(|memory| memory.bytes() == 70));
}

#[tokio::test]
async fn only_the_loss_of_the_latest_lease_cancels_a_unit() {
    let table = table(1);
    let unit = start(&table, "a", 0, 0);
    let renewed = Lease { epoch: 2, ..lease("a", 0) };
    assert_eq!(admit(&table, renewed, 0, 0).err(), Some(NotAdmitted::AlreadyRunning));
    table.cancel(&[lease("a", 0)]);
    assert!(unit.interrupt.check_cancelled().is_ok());
    table.cancel(&[renewed]);
    assert!(unit.interrupt.check_cancelled().is_err());
    assert_eq!(table.resources().busy, 1, "it is busy until it has stopped");
}

#[tokio::test]
async fn a_backup_needs_an_idle_worker_and_gives_way_to_any_work() {
    let table = table(2);
    let admit_backup =
        |unit| table.admit_backup(lease("a", unit), Duration::from_secs(20), JobClass::default());
    let backup = admit_backup(0).unwrap();
    assert_eq!(admit_backup(1).err(), Some(NotAdmitted::Busy));
    let claim = table.claim("w", None).unwrap();
    assert_eq!((claim.slots, claim.takes_backups), (2, false));
    let _unit = start(&table, "b", 0, 0);
    assert!(backup.interrupt.check_cancelled().is_err());
}

#[tokio::test(start_paused = true)]
async fn memory_that_a_fit_takes_beyond_its_class_is_not_offered() {
    let table = table(2);
    let fit = admit(&table, lease("fit", 0), 0, 55).unwrap();
    fit.track_memory(Arc::new(90.into()));
    let free_memory = |finishing| table.claim("w", finishing).unwrap().resources.free_memory;
    assert_eq!((free_memory(None), free_memory(Some(lease("fit", 0).slot))), (10, 100));
    assert_eq!(admit(&table, lease("other", 0), 0, 40).err(), Some(NotAdmitted::Busy));
}
