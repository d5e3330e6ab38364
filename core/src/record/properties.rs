//! The property text of a message: `name 0x01 value 0x02`, repeated; the last 0x02 may be missing.
//!
//! Nothing is escaped. An item without a name or a value does not count, as in Java's reader. The text may
//! come in any order and may name a thing twice; the last one counts. Start at [`Known::of`].

use alloc::borrow::Cow;
use alloc::string::String;

use crate::wire::first_of;

/// Between items.
pub const SEPARATOR: char = '\u{2}';
/// Between name and value.
pub const ASSIGN: char = '\u{1}';
const MIDDLE: u8 = ASSIGN as u8;
const END: u8 = SEPARATOR as u8;

/// Index keys, split by blanks.
pub const KEYS: &str = "KEYS";
/// The tag.
pub const TAGS: &str = "TAGS";
/// `false`: the producer does not wait for flush and copies.
pub const WAIT: &str = "WAIT";
/// Delay level, 1 to 18.
pub const DELAY: &str = "DELAY";
/// The producer's id for the message.
pub const UNIQ_KEY: &str = "UNIQ_KEY";
/// `true`: a half message.
pub const TRAN_MSG: &str = "TRAN_MSG";
/// The producer group, for transaction checks.
pub const PGROUP: &str = "PGROUP";
/// How long a half message is not asked for, s.
pub const CHECK_IMMUNITY: &str = "CHECK_IMMUNITY_TIME_IN_SECONDS";
/// Put by the broker: how often a half message was asked for.
pub const CHECK_TIMES: &str = "TRANSACTION_CHECK_TIMES";
/// Put by Apache's broker: the queue offset of the first copy of a half message.
pub const PREPARED_OFFSET: &str = "TRAN_PREPARED_QUEUE_OFFSET";
/// Put by the broker into half messages: their `UNIQ_KEY`.
pub const TRANSACTION_ID: &str = "__transactionId__";
/// In a reply: the id of the client that it is for.
pub const REPLY_TO_CLIENT: &str = "REPLY_TO_CLIENT";
/// Put by the broker: when it handed a reply on, ms.
pub const PUSH_REPLY_TIME: &str = "PUSH_REPLY_TIME";
/// The topic that a message in a retry topic came from.
pub const RETRY_TOPIC: &str = "RETRY_TOPIC";
/// The broker's id of the first copy of a message that was tried again.
pub const ORIGIN_MESSAGE_ID: &str = "ORIGIN_MESSAGE_ID";
/// When a message was first taken by pop, ms.
pub const FIRST_POP_TIME: &str = "1ST_POP_TIME";
/// The region, put by the broker.
pub const MSG_REGION: &str = "MSG_REGION";
/// The trace switch, put by the broker.
pub const TRACE_ON: &str = "TRACE_ON";
/// The cluster, put by the broker.
pub const CLUSTER: &str = "CLUSTER";
/// The whole-record CRC, put by the broker and dropped from what producers send.
pub const CRC32: &str = "__CRC32#";
/// A pop receipt, dropped from what producers send.
pub const POP_CK: &str = "POP_CK";
/// Deliver at this time, ms.
pub const TIMER_DELIVER_MS: &str = "TIMER_DELIVER_MS";
/// Deliver after so many seconds.
pub const TIMER_DELAY_SEC: &str = "TIMER_DELAY_SEC";
/// Deliver after so many ms.
pub const TIMER_DELAY_MS: &str = "TIMER_DELAY_MS";

/// Put by the broker: the time that decides a timer message's slot, ms.
pub const TIMER_OUT_MS: &str = "TIMER_OUT_MS";
/// A timer message with it is not delivered: it takes back the one of this `topic+UNIQ_KEY` in its slot.
pub const TIMER_DEL_UNIQKEY: &str = "TIMER_DEL_UNIQKEY";
/// How often a timer message was put back to wait on.
pub const TIMER_ROLL_TIMES: &str = "TIMER_ROLL_TIMES";
/// Where a waiting message belongs.
pub const REAL_TOPIC: &str = "REAL_TOPIC";
/// The queue there.
pub const REAL_QID: &str = "REAL_QID";

/// Items of a property text that count, in order.
#[derive(Clone, Debug)]
pub struct Iter<'a> {
    rest: &'a str,
}

impl<'a> Iterator for Iter<'a> {
    type Item = (&'a str, &'a str);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        while !self.rest.is_empty() {
            let text = self.rest;
            let assign = first_of::<MIDDLE, END>(text.as_bytes(), 0);
            let end = first_of::<END, END>(text.as_bytes(), assign);
            self.rest = text.get(end + 1..).unwrap_or_default();
            if assign > 0 && assign + 1 < end {
                return Some((text.get(..assign)?, text.get(assign + 1..end)?));
            }
        }
        None
    }
}

/// The items of a text.
pub fn iter(text: &str) -> Iter<'_> {
    Iter { rest: text }
}

/// The value of a property; the last one when there are several.
pub fn get<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    iter(text).filter(|(n, _)| *n == name).last().map(|(_, value)| value)
}

/// A text of these items. An item with an empty name or value, or with 0x01 or 0x02 in its name or 0x02 in its
/// value, cannot be read back and is left out.
pub fn text<'a>(items: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let mut out = String::new();
    for (name, value) in items {
        let writable = !name.is_empty() && !value.is_empty() && !name.contains([ASSIGN, SEPARATOR]);
        if writable && !value.contains(SEPARATOR) {
            out.push_str(name);
            out.push(ASSIGN);
            out.push_str(value);
            out.push(SEPARATOR);
        }
    }
    out
}

/// The text without the properties of these names; borrowed when it has none of them.
pub fn without<'a>(text: &'a str, names: &[&str]) -> Cow<'a, str> {
    if !iter(text).any(|(name, _)| names.contains(&name)) {
        return Cow::Borrowed(text);
    }
    Cow::Owned(self::text(iter(text).filter(|(name, _)| !names.contains(name))))
}

/// Messages with one value of it are to be consumed in order.
pub const SHARDING_KEY: &str = "__SHARDINGKEY";

/// The properties that a broker acts on, found in one pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a property of its own")]
pub struct Known<'a> {
    /// `TAGS`.
    pub tags: Option<&'a str>,
    /// `KEYS`.
    pub keys: Option<&'a str>,
    /// `UNIQ_KEY`.
    pub unique_key: Option<&'a str>,
    /// `WAIT`; true when absent.
    pub wait: bool,
    /// `DELAY`; 0 when absent or no number.
    pub delay: i32,
    /// `TRAN_MSG` is `true`.
    pub half: bool,
    /// `PGROUP`.
    pub producer_group: Option<&'a str>,
    /// One of the timer properties is there.
    pub timer: bool,
    /// `__SHARDINGKEY` is there.
    pub ordered: bool,
    /// A property is there that a broker must drop: see [`RESERVED`].
    pub reserved: bool,
}

/// Properties that producers may not set; [`without`] drops them.
pub const RESERVED: [&str; 2] = [CRC32, POP_CK];

impl<'a> Known<'a> {
    /// Looks through a property text.
    pub fn of(text: &'a str) -> Self {
        let mut known = Self {
            tags: None,
            keys: None,
            unique_key: None,
            wait: true,
            delay: 0,
            half: false,
            producer_group: None,
            timer: false,
            ordered: false,
            reserved: false,
        };
        let mut items = iter(text);
        loop {
            // Nearly every message has these two, so they are recognized without a search for the end of the name.
            if let Some(rest) = items.rest.strip_prefix("UNIQ_KEY\u{1}") {
                let end = first_of::<END, END>(rest.as_bytes(), 0);
                known.unique_key = rest.get(..end).filter(|key| !key.is_empty()).or(known.unique_key);
                items.rest = rest.get(end + 1..).unwrap_or_default();
            }
            if let Some(rest) = items.rest.strip_prefix("WAIT\u{1}true\u{2}") {
                (known.wait, items.rest) = (true, rest);
            }
            let Some((name, value)) = items.next() else { return known };
            match name {
                TAGS => known.tags = Some(value),
                KEYS => known.keys = Some(value),
                UNIQ_KEY => known.unique_key = Some(value),
                WAIT => known.wait = !value.eq_ignore_ascii_case("false"),
                DELAY => known.delay = value.parse().unwrap_or(0),
                TRAN_MSG => known.half = value.eq_ignore_ascii_case("true"),
                PGROUP => known.producer_group = Some(value),
                TIMER_DELIVER_MS | TIMER_DELAY_SEC | TIMER_DELAY_MS => known.timer = true,
                SHARDING_KEY => known.ordered = true,
                CRC32 | POP_CK => known.reserved = true,
                _ => {}
            }
        }
    }
}
