//! Runs real db nodes and workers, including their HTTP and storage code, on a simulated network and simulated disks
//! with seeded faults: power loss that discards unsynced writes, partitions, message loss and delays.
//!
//! Time is simulated, but blocking threads run in real time, so a seed reproduces the faults and not every message. The
//! tests therefore wait for conditions instead of counting steps.

mod addresses;
mod hosts;
mod ledger;
mod loss;
mod net;
mod partition;
mod power;
mod training;
mod writes;
