//! Requests for lanes, which make sends conditional. See [`lane`](crate::wire::lane).

use super::macros::family;

family! {
    /// A request about a lane. The response bodies are in [`body::lane`](crate::wire::body::lane).
    ///
    /// Each request needs `Pub` on its `topic`, which is `parent/name` for a lite topic and need not exist. The topic
    /// is not part of the lane's identity.
    Lane<'a> {
        /// Takes a lane from any other connection, and gets its [`LaneState`](crate::wire::body::lane::LaneState) once
        /// all its entries are as durable as an acknowledged send (code 190007).
        Open = OPEN_LANE {
            topic: &'a str = "topic",
            lane: &'a str = "lane",
            /// A random id of this run of the client, with the syntax of a lane name and at most 64 bytes.
            writer: &'a str = "writer",
            /// Whether the lane outlives retention. It cannot change while the lane exists.
            durable: bool = "durable",
        },
        /// Gets [entries](crate::wire::body::lane::decode_entries) of a lane (code 190008). The response may have
        /// fewer than `max`, but has at least one if the lane has a readable entry at or after `from`.
        Read = READ_LANE {
            topic: &'a str = "topic",
            lane: &'a str = "lane",
            /// The index of the first entry. If that entry has expired, the response starts at the oldest one.
            from: u64 = "from",
            /// Maximum number of entries: 1 to [`MAX_READ`](crate::wire::lane::MAX_READ).
            max: u32 = "max",
        },
        /// Appends a marker, under the same conditions as a send (code 190009). The response has no body.
        Mark = MARK_LANE {
            topic: &'a str = "topic",
            lane: &'a str = "lane",
            /// The index that the marker must get.
            end: u64 = "end",
            /// 1 to [`MAX_POSITION`](crate::wire::lane::MAX_POSITION) bytes without control characters.
            position: &'a str = "position",
        },
        /// Asks whether `topic` has a bridge's copy of a message, in any lane (code 190022). The response has no body,
        /// and its code is `SUCCESS`, `QUERY_NOT_FOUND`, or `SYSTEM_BUSY` while the key index lags.
        Find = FIND_COPY {
            topic: &'a str = "topic",
            /// The copy's lite topic, or empty if it has none. If `topic` names a lite topic, it must be the same.
            lite: &'a str = "lite" or "",
            /// The copy's `UNIQ_KEY`.
            key: &'a str = "key" or "",
            /// A name that the copy's `BRIDGE_VIA` lists.
            via: &'a str = "via",
            /// 16 hex digits that the copy's `BRIDGE_AT` contains.
            origin: &'a str = "origin",
        },
    }
}

impl<'a> Lane<'a> {
    /// Returns the topic on which the request needs `Pub`.
    pub const fn topic(&self) -> &'a str {
        let (Self::Open { topic, .. } | Self::Read { topic, .. } | Self::Mark { topic, .. } | Self::Find { topic, .. }) =
            self;
        topic
    }
}
