//! Bodies for pop consumption: batch acks, queue assignments and consume modes.

use super::object::{Value, codecs, encode_object, members, read_object};
use super::{MAX_ENTRIES, MessageQueue, read_member, try_push};
use crate::ordered::OrdMap;
use crate::prelude::*;
use crate::wire::WireError;
use crate::wire::id::{base64, from_base64};
use crate::wire::json::{self, Object, Reader};

/// An ack for messages that were popped together from one queue (`BATCH_ACK_MESSAGE`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BatchAck {
    /// The consumer group.
    pub group: String,
    /// The topic that the group subscribes to.
    pub topic: String,
    /// Whether the messages came from the group's retry topic.
    pub retry: bool,
    pub queue_id: i32,
    /// The time of the pop, in Unix milliseconds.
    pub popped_at: i64,
    /// The queue offsets of the messages.
    pub offsets: Vec<i64>,
}

/// Encodes the body of `BATCH_ACK_MESSAGE` for a Skylark broker. The offsets of each ack must be consecutive.
pub fn encode_acks(acks: &[BatchAck]) -> Vec<u8> {
    encode_object(|o| {
        o.list("acks", acks, |out, ack| {
            let mut bits = alloc::vec![u8::MAX; ack.offsets.len() / 8];
            bits.push((1 << (ack.offsets.len() % 8)) - 1);
            json::object(out, |o| {
                o.str("b", &base64(&bits));
                o.str("c", &ack.group);
                o.put("pt", &ack.popped_at);
                o.put("q", &ack.queue_id);
                o.str("r", if ack.retry { "1" } else { "0" });
                o.put("so", ack.offsets.first().unwrap_or(&0));
                o.str("t", &ack.topic);
            });
        });
    })
}

/// Decodes the body of `BATCH_ACK_MESSAGE`: `{"acks":[..]}`. Accepts both short and long keys.
pub fn acks(bytes: &[u8]) -> Result<Vec<BatchAck>, WireError> {
    read_member(bytes, "acks", |r| {
        let mut acks = Vec::new();
        let mut count = 0;
        r.list(|r| {
            let mut ack = BatchAck::default();
            let mut start = 0;
            let mut bits = Vec::new();
            r.object(|r, key| {
                match &*key {
                    "c" | "consumerGroup" => ack.group = r.string()?,
                    "t" | "topic" => ack.topic = r.string()?,
                    "r" | "retry" => ack.retry = r.text()? != "0",
                    "so" | "startOffset" => start = r.i64()?,
                    "q" | "queueId" => ack.queue_id = r.i32()?,
                    "pt" | "popTime" => ack.popped_at = r.i64()?,
                    "b" | "bitSet" => {
                        bits = from_base64(&r.text()?).ok_or(WireError::Malformed { item: "base64", at: 0 })?;
                    }
                    _ => r.skip()?,
                }
                Ok(())
            })?;
            for (at, byte) in bits.iter().enumerate() {
                for bit in (0..8).filter(|bit| byte >> bit & 1 == 1) {
                    count += 1;
                    if count > MAX_ENTRIES {
                        return Err(WireError::TooLong { item: "ack offset count", max: MAX_ENTRIES });
                    }
                    ack.offsets.push(start.saturating_add(at as i64 * 8 + bit));
                }
            }
            try_push(&mut acks, ack)
        })?;
        Ok(acks)
    })
}

/// A consumer's request for its queue assignment (`QUERY_ASSIGNMENT`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AssignmentQuery {
    pub topic: String,
    /// The consumer group.
    pub group: String,
    /// The consumer's client id.
    pub client: String,
    /// `AVG` or `AVG_BY_CIRCLE`.
    pub strategy: String,
    /// Whether every member reads every queue.
    pub broadcasting: bool,
}

impl AssignmentQuery {
    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let is_broadcasting = |r: &mut Reader<'_>| r.text().map(|model| model == "BROADCASTING");
        read_object!(Reader::new(bytes), Self::default(), {
            topic = "topic",
            group = "consumerGroup",
            client = "clientId",
            strategy = "strategyName",
            broadcasting = "messageModel" [read = is_broadcasting],
        })
    }
}

/// Encodes the response to `QUERY_ASSIGNMENT`. If `queues` is `None`, the consumer keeps its current assignment.
pub fn encode_assignments(queues: Option<&[MessageQueue]>, mode: ConsumeMode) -> Vec<u8> {
    encode_object(|o| {
        if let Some(queues) = queues {
            o.list("messageQueueAssignments", queues, |out, queue| {
                json::object(out, |o| {
                    o.put("messageQueue", queue);
                    write_mode(o, "mode", &mode.pop);
                });
            });
        }
    })
}

/// Whether a consumer group pulls or pops a topic, and how its members share queues in pop mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConsumeMode {
    /// Whether the group uses pop instead of pull.
    pub pop: bool,
    /// In pop mode, the number of other members whose queues each member also reads. With 0, every member reads all
    /// queues. Java: `popShareQueueNum`.
    pub share: i32,
}

fn read_mode(r: &mut Reader<'_>) -> Result<bool, WireError> {
    Ok(r.text()? == "POP")
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "`members!` passes a reference")]
fn write_mode(o: &mut Object<'_>, key: &str, is_pop: &bool) {
    o.str(key, if *is_pop { "POP" } else { "PULL" });
}

/// The body of `SET_MESSAGE_REQUEST_MODE`, which sets a group's consume mode for a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestMode {
    pub topic: String,
    /// The consumer group.
    pub group: String,
    pub mode: ConsumeMode,
}

members!(RequestMode, Self::default(), {
    group = "consumerGroup",
    mode.pop = "mode" [read = read_mode] [write = write_mode],
    mode.share = "popShareQueueNum",
    topic = "topic",
});
codecs!(RequestMode);

/// The consume modes that operators have set. Stored in `messageRequestMode.json` and returned by
/// `GET_ALL_MESSAGE_REQUEST_MODE`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ModeTable {
    /// The modes, keyed by topic and group.
    pub modes: OrdMap<(String, String), ConsumeMode>,
}

impl ModeTable {
    pub fn encode(&self) -> Vec<u8> {
        let modes: Vec<_> = self.modes.iter().collect();
        encode_object(|o| {
            o.object("messageRequestModeMap", |o| {
                for topic in modes.chunk_by(|a, b| a.0.0 == b.0.0) {
                    o.object(&topic[0].0.0, |o| {
                        for ((topic, group), mode) in topic {
                            let entry = RequestMode { topic: topic.clone(), group: group.clone(), mode: **mode };
                            o.put(group, &entry);
                        }
                    });
                }
            });
        })
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let mut table = Self::default();
        Reader::new(bytes).object(|r, key| {
            if key != "messageRequestModeMap" {
                return r.skip();
            }
            r.object(|r, topic| {
                r.object(|r, group| {
                    let mode = RequestMode::read(r)?.mode;
                    if table.modes.len() >= MAX_ENTRIES {
                        return Err(WireError::TooLong { item: "list length", max: MAX_ENTRIES });
                    }
                    table.modes.insert(((*topic).to_owned(), group.into_owned()), mode);
                    Ok(())
                })
            })
        })?;
        Ok(table)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_ack_decodes_bitset_from_start_offset() {
        let body = br#"{"acks":[{"b":"BQI=","c":"G","it":60000,"pt":17,"q":1,"r":"0","rq":3,"so":100,"t":"T"},
            {"bitSet":"gA==","consumerGroup":"H","retry":"2","startOffset":7}],"brokerName":"b-a"}"#;
        let acks = acks(body).expect("acks");
        assert_eq!((&*acks[0].group, &*acks[0].topic, acks[0].queue_id, acks[0].popped_at), ("G", "T", 1, 17));
        assert_eq!((acks[0].retry, &*acks[0].offsets), (false, &[100, 102, 109][..]));
        assert_eq!((acks[1].retry, &*acks[1].offsets), (true, &[14][..]));
        assert!(super::acks(br#"{"acks":[{"b":"\u0000"}]}"#).is_err());
        // SEC-10: `MAX_ENTRIES` limits the total number of offsets across all acks in the body.
        let half = alloc::format!(r#"{{"b":"{}"}}"#, "/".repeat(MAX_ENTRIES / 12));
        let count = |body: &str| super::acks(body.as_bytes()).map(|acks| acks.len());
        assert_eq!(count(&alloc::format!(r#"{{"acks":[{half},{half}]}}"#)), Ok(2));
        assert!(count(&alloc::format!(r#"{{"acks":[{half},{half},{half}]}}"#)).is_err());
    }

    #[test]
    fn mode_table_round_trips() {
        let mut table = ModeTable::default();
        for (topic, group, mode) in
            [("T", "G", ConsumeMode { pop: true, share: 2 }), ("T", "H", ConsumeMode::default())]
        {
            table.modes.insert((topic.into(), group.into()), mode);
        }
        table.modes.insert(("U".into(), "G".into()), ConsumeMode { pop: true, share: 0 });
        assert_eq!(ModeTable::decode(&table.encode()), Ok(table.clone()));
        assert_eq!(ModeTable::decode(&json::pretty(&table.encode())), Ok(table));
    }
}
