//! The state of a Raft node: the `node` itself, the index of its entries (`storage`), its `peers`, and the table `change`s
//! that are `pending` on the leader.

pub mod change;
pub mod identity;
pub mod keys;
pub mod node;
pub mod peers;
pub mod pending;
pub mod storage;
pub mod table_sync;
pub mod transport;
