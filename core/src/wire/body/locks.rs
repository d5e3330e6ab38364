//! The format of `queueLocks.json`, in which a master saves the holders of its queue locks.

use super::object::{Value, objects};
use crate::prelude::*;
use crate::wire::WireError;
use crate::wire::json::{self, Reader};

objects! {
    /// The saved queue locks of a broker.
    LockTable {
        /// Whether consumers may hold locks that `holders` does not list, because another broker granted them.
        is_incomplete: bool = "incomplete",
        holders: Vec<LockHolder> = "holders" [read = read_holders],
    }

    /// The queues of one topic that one consumer has locked.
    LockHolder {
        group: String = "group",
        client: String = "clientId",
        topic: String = "topic",
        queue_ids: Vec<u32> = "queueIds" [read = read_queue_ids],
    }
}

impl LockTable {
    pub fn to_file(&self) -> Vec<u8> {
        json::pretty(&self.encode())
    }
}

/// The number of holders may exceed the usual limit for lists.
fn read_holders(r: &mut Reader<'_>) -> Result<Vec<LockHolder>, WireError> {
    let mut holders = Vec::new();
    r.list(|r| Value::read(r).map(|holder| holders.push(holder)))?;
    Ok(holders)
}

/// Skips negative ids.
fn read_queue_ids(r: &mut Reader<'_>) -> Result<Vec<u32>, WireError> {
    let mut ids = Vec::new();
    r.list(|r| r.i32().map(|id| ids.extend(u32::try_from(id))))?;
    Ok(ids)
}
