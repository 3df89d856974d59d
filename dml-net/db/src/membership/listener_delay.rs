//! Measurement of stalls of the runtime that receives datagrams.
//!
//! The membership thread sleeps most of the time, so the scheduler may keep waking it promptly while the busier threads
//! of the node's runtime are starved.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use dml_core::swim::MemberStatus;
use tokio::{
    runtime::Handle,
    sync::mpsc::WeakSender,
    time::{Instant, sleep, timeout},
};

use super::DriverCommand;

/// Interval at which a node without active peers looks for any. It measures nothing until then.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Delays below this are not reported, which saves waking the driver.
const MIN_DELAY: Duration = Duration::from_millis(10);

/// Spawns an empty task on `listener` once per `period`, and reports how long it waits to run. Returns when the
/// membership is dropped.
pub(super) async fn watch(
    listener: Handle,
    inbox: WeakSender<DriverCommand>,
    members: Arc<Mutex<Vec<MemberStatus>>>,
    period: Duration,
) {
    let period = period.max(MIN_DELAY);
    while inbox.strong_count() > 0 {
        let has_peers = members.lock().expect("lock poisoned").iter().any(|peer| peer.health.is_active());
        if !has_peers {
            sleep(IDLE_INTERVAL).await;
            continue;
        }
        let mut task = listener.spawn(async {});
        let mut has_run = false;
        // A long stall is reported in parts, because the timeouts must grow while it lasts.
        while !has_run {
            let start = Instant::now();
            has_run = timeout(period, &mut task).await.is_ok();
            let Some(inbox) = inbox.upgrade() else { return };
            let delay = start.elapsed();
            if delay >= MIN_DELAY {
                // If the queue is full, the driver is late too, and notices that by itself.
                let _ = inbox.try_send(DriverCommand::ListenerDelay(delay));
            }
        }
        sleep(period).await;
    }
}

#[cfg(test)]
mod tests {
    use dml_core::{Member, NodeId, swim::Health};
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stall_is_reported_while_it_lasts() {
        let period = Duration::from_millis(250);
        // No thread drives this runtime, so its tasks never run.
        let stalled = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let member = Member { id: NodeId::new(2), address: ([10, 0, 0, 2], 7301).into(), generation: 1 };
        let peer = MemberStatus { member, health: Health::Active, heard: Duration::ZERO };
        let cases = [
            (stalled.handle().clone(), vec![peer], 4 * period),
            (stalled.handle().clone(), Vec::new(), Duration::ZERO),
            (Handle::current(), vec![peer], Duration::ZERO),
        ];
        for (listener, members, expected) in cases {
            let (inbox, mut commands) = mpsc::channel(16);
            tokio::spawn(watch(listener, inbox.downgrade(), Arc::new(Mutex::new(members)), period));
            sleep(4 * period + period / 2).await;
            let mut reported = Duration::ZERO;
            while let Ok(DriverCommand::ListenerDelay(delay)) = commands.try_recv() {
                reported += delay;
            }
            assert_eq!(reported, expected);
        }
        stalled.shutdown_background();
    }
}
