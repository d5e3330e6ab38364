//! Encodes the batch of a pop or a lite pop for the protocol of its consumer.

use core::fmt::{Display, Write as _};

use crate::state::parked::pops::Protocol;
use crate::{Broker, HandlerResult};
use skylark_core::ids::Call;
use skylark_core::prelude::*;
use skylark_core::wire::codes::Code;
use skylark_core::wire::reply::{Delivered, DeliveredMessage, GenericResponse, Reply};
use skylark_store::Store;

/// The revive queue id in the receipt handle of an orderly or lite pop, as in the Java broker. Other handles have 0.
pub(crate) const ORDERLY_REVIVE_QUEUE: i32 = 999;

/// The kind of a remoting response.
#[derive(Clone, Copy)]
pub(crate) enum PopResponse {
    /// `remaining` counts the messages left in the scanned queues.
    Pop {
        invisible_ms: u64,
        remaining: i64,
        is_ordered: bool,
        is_retry_topic: bool,
        /// For a pop with the field `lease`, the number of stored messages that a new group has skipped.
        skipped: Option<i64>,
        /// For the same pops, the group's retry limit.
        max_retries: Option<i32>,
        /// Whether another member makes this one miss messages.
        has_conflict: bool,
        /// Whether one of the messages may have crashed the broker's process before.
        has_suspects: bool,
    },
    Peek {
        remaining: i64,
    },
    Lite {
        invisible_ms: u64,
    },
}

impl<S: Store> Broker<S> {
    /// Responds to a pop that has ended with `code`.
    pub(crate) fn deliver_batch(
        &mut self,
        call: Call,
        protocol: Protocol,
        response: PopResponse,
        code: Code,
        batch: Delivered<S::LogSlice>,
    ) -> HandlerResult<S::LogSlice> {
        let is_in_flight = !batch.messages.is_empty() && !matches!(response, PopResponse::Peek { .. });
        let reply = match protocol {
            Protocol::Remoting => response.encode(code, batch),
            #[cfg(feature = "grpc")]
            Protocol::Grpc(receiver) => self.finish_receive(call, receiver, code, batch)?,
        };
        // A new Raft leader must know that these messages are in flight, or it would give them to a second consumer.
        let has_suspects = matches!(response, PopResponse::Pop { has_suspects: true, .. });
        if is_in_flight { self.reply_before_job(call, reply, has_suspects) } else { Ok(Some(reply)) }
    }
}

impl PopResponse {
    fn encode<L>(self, code: Code, batch: Delivered<L>) -> Reply<L> {
        let [mut rest, mut starts, mut offsets, mut retries, mut skips, mut limit, mut conflict] =
            [const { String::new() }; 7];
        let (invisible_ms, is_ordered) = match self {
            Self::Pop {
                invisible_ms,
                remaining,
                is_ordered,
                is_retry_topic,
                skipped,
                max_retries,
                has_conflict,
                ..
            } => {
                rest = remaining.to_string();
                skips.extend(skipped.map(|count| count.to_string()));
                limit.extend(max_retries.map(|count| count.to_string()));
                conflict.extend(has_conflict.then_some("true"));
                // The client builds its receipt handles from these lists.
                for queue in
                    batch.messages.chunk_by(|a, b| (a.is_retry_topic, a.queue_id) == (b.is_retry_topic, b.queue_id))
                {
                    let DeliveredMessage { queue_id: id, offset: first, .. } = queue[0];
                    let retry = u8::from(is_retry_topic || queue[0].is_retry_topic);
                    push(&mut starts, ';', &format_args!("{retry} {id} {first}"));
                    push(&mut offsets, ';', &format_args!("{retry} {id} {first}"));
                    queue[1..].iter().for_each(|message| push(&mut offsets, ',', &message.offset));
                    if is_ordered {
                        for message in queue.iter().filter(|message| message.attempt > 1) {
                            push(
                                &mut retries,
                                ';',
                                &format!("{retry} qo{id}%{} {}", message.offset, message.attempt - 1),
                            );
                        }
                        let fewest = queue.iter().map(|message| message.attempt - 1).min().unwrap_or(0);
                        push(&mut retries, ';', &format_args!("{retry} {id} {fewest}"));
                    }
                }
                (invisible_ms, is_ordered)
            }
            Self::Peek { remaining } => {
                rest = remaining.to_string();
                (0, false)
            }
            Self::Lite { invisible_ms } => {
                batch.messages.iter().for_each(|message| push(&mut retries, ';', &(message.attempt - 1)));
                (invisible_ms, true)
            }
        };
        let fields = [
            ("popTime", batch.popped_at.0.to_string()),
            ("invisibleTime", invisible_ms.to_string()),
            ("reviveQid", if is_ordered { ORDERLY_REVIVE_QUEUE } else { 0 }.to_string()),
            ("restNum", rest),
            ("startOffsetInfo", starts),
            ("msgOffsetInfo", offsets),
            ("orderCountInfo", retries),
            ("skipped", skips),
            ("maxRetries", limit),
            ("conflict", conflict),
        ];
        pop_reply(code, fields.into_iter().filter(|(_, value)| !value.is_empty()), batch.slices)
    }
}

fn push(list: &mut String, separator: char, item: &dyn Display) {
    if !list.is_empty() {
        list.push(separator);
    }
    _ = write!(list, "{item}");
}

pub(super) fn pop_reply<L>(
    code: Code,
    fields: impl IntoIterator<Item = (&'static str, String)>,
    slices: Vec<L>,
) -> Reply<L> {
    Reply::Generic(GenericResponse { code, fields: fields.into_iter().collect(), body: Vec::new(), slices })
}
