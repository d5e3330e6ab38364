//! The format of `queueLocks.json`, in which a master saves the holders of its queue locks.

use alloc::string::String;
use alloc::vec::Vec;

use crate::wire::WireError;
use crate::wire::json::{self, Reader};

/// The saved queue locks of a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockTable {
    /// Whether consumers may hold locks that `holders` does not list, because another broker granted them.
    pub is_incomplete: bool,
    pub holders: Vec<LockHolder>,
}

/// The queues of one topic that one consumer has locked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockHolder {
    pub group: String,
    pub client: String,
    pub topic: String,
    pub queue_ids: Vec<u32>,
}

impl LockTable {
    pub fn to_file(&self) -> Vec<u8> {
        let mut out = Vec::new();
        json::object(&mut out, |o| {
            o.bool("incomplete", self.is_incomplete);
            o.list("holders", &self.holders, |out, holder| {
                json::object(out, |o| {
                    o.str("group", &holder.group);
                    o.str("clientId", &holder.client);
                    o.str("topic", &holder.topic);
                    o.list("queueIds", &holder.queue_ids, |out, id| json::int(out, (*id).into()));
                });
            });
        });
        json::pretty(&out)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut table = Self::default();
        Reader::new(bytes).object(|r, key| match &*key {
            "incomplete" => r.bool().map(|value| table.is_incomplete = value),
            "holders" => r.list(|r| LockHolder::read(r).map(|holder| table.holders.push(holder))),
            _ => r.skip(),
        })?;
        Ok(table)
    }
}

impl LockHolder {
    fn read(r: &mut Reader<'_>) -> Result<Self, WireError> {
        let mut holder = Self::default();
        r.object(|r, key| match &*key {
            "group" => r.string().map(|text| holder.group = text),
            "clientId" => r.string().map(|text| holder.client = text),
            "topic" => r.string().map(|text| holder.topic = text),
            "queueIds" => r.list(|r| r.i32().map(|id| holder.queue_ids.extend(u32::try_from(id)))),
            _ => r.skip(),
        })?;
        Ok(holder)
    }
}
