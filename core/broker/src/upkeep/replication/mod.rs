//! Log replication between brokers: master-slave replication (`ha`), Raft (`raft`), the repair of corrupt records from a
//! replica (`repair`), and the transfer of kept records (`parts`). Their state is in `state::replication`.

pub mod ha;
mod parts;
#[cfg(feature = "raft")]
pub mod raft;
#[cfg(not(feature = "raft"))]
pub mod raft_disabled;
pub mod repair;
pub mod status;
