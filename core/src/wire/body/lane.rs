//! The responses to [`Lane`](crate::wire::request::Lane) requests.

use super::object::{Value, encode_object, objects, read_object, write_nonempty};
use super::read_member;
use crate::prelude::*;
use crate::wire::WireError;
use crate::wire::json::{self, Reader};

objects! {
    /// The response to `OPEN_LANE`.
    LaneState {
        /// The id of another writer that had the lane open on a live connection.
        displaced: Option<String> = "displaced",
        /// The index of the next entry.
        end: u64 = "end" [read = read_index],
        /// Whether the broker knows of any entry of the lane, even one that has expired.
        exists: bool = "exists",
        /// The entry before `end`, unless it has expired.
        last: Option<LaneEntry> = "last",
        /// The index of the first readable entry. Equals `end` if no entry is readable.
        start: u64 = "start" [read = read_index],
    }
}

/// A message or a marker in a lane. If its record is corrupt, only `index` is set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LaneEntry {
    pub index: u64,
    /// The queue that the message was sent to, or `None` for a marker.
    pub queue_id: Option<u32>,
    /// The message's `BRIDGE_AT` property or the marker's position. Empty if there is none.
    pub position: String,
    /// The message's `UNIQ_KEY`. Empty for a client's marker. A broker's marker repeats the key and the position of the
    /// entry before it.
    pub key: String,
    /// The queue offset in the response to the message's send. 0 for a marker.
    pub queue_offset: u64,
    /// The offset message id in that response. Empty for a marker.
    pub msg_id: String,
    /// The recall handle in that response. Empty unless the message is a timer message.
    pub recall_handle: String,
}

/// Encodes the response to `READ_LANE`: `{"entries":[..]}`.
pub fn encode_entries(entries: &[LaneEntry]) -> Vec<u8> {
    encode_object(|o| o.list("entries", entries, |out, entry| entry.write(out)))
}

/// Decodes the response to `READ_LANE`.
pub fn decode_entries(bytes: &[u8]) -> Result<Vec<LaneEntry>, WireError> {
    read_member(bytes, "entries", Vec::read)
}

impl Value for LaneEntry {
    fn read(r: &mut Reader<'_>) -> Result<Self, WireError> {
        read_object!(r, Self::default(), {
            index = "index" [read = read_index],
            key = "key",
            msg_id = "msgId",
            position = "position",
            queue_id = "queueId" [read = read_queue_id],
            queue_offset = "queueOffset" [read = read_index],
            recall_handle = "recallHandle",
        })
    }

    fn write(&self, out: &mut Vec<u8>) {
        json::object(out, |o| {
            o.put("index", &self.index);
            o.str("key", &self.key);
            write_nonempty(o, "msgId", &self.msg_id);
            o.str("position", &self.position);
            if let Some(queue_id) = self.queue_id {
                o.int("queueId", queue_id);
                o.put("queueOffset", &self.queue_offset);
            }
            write_nonempty(o, "recallHandle", &self.recall_handle);
        });
    }
}

fn read_queue_id(r: &mut Reader<'_>) -> Result<Option<u32>, WireError> {
    Ok(u32::try_from(r.i32()?).ok())
}

fn read_index(r: &mut Reader<'_>) -> Result<u64, WireError> {
    u64::try_from(r.i64()?).map_err(|_| WireError::Malformed { item: "lane index", at: 0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bodies_are_encoded_and_decoded() {
        let marker = LaneEntry { index: 8, position: "p".into(), ..LaneEntry::default() };
        let key = "K".into();
        let msg_id = "ID".into();
        let recall_handle = "H".into();
        let message =
            LaneEntry { index: 7, queue_id: Some(0), key, queue_offset: 5, msg_id, recall_handle, ..marker.clone() };
        let state = LaneState { start: 2, end: 9, exists: true, last: Some(marker), displaced: Some("w".into()) };
        let golden = br#"{"displaced":"w","end":9,"exists":true,"last":{"index":8,"key":"","position":"p"},"start":2}"#;
        assert_eq!((state.encode(), LaneState::decode(golden)), (golden.into(), Ok(state)));
        assert_eq!(LaneState::default().encode(), br#"{"end":0,"exists":false,"start":0}"#);
        let golden = br#"{"entries":[{"index":7,"key":"K","msgId":"ID","position":"p","queueId":0,"queueOffset":5,"recallHandle":"H"}]}"#;
        let entries = alloc::vec![message];
        assert_eq!((encode_entries(&entries), decode_entries(golden)), (golden.into(), Ok(entries)));
    }

    #[test]
    fn a_negative_index_is_malformed() {
        assert!(
            LaneState::decode(br#"{"end":-1}"#).is_err() && decode_entries(br#"{"entries":[{"index":-1}]}"#).is_err()
        );
    }
}
