//! Names and limits of lanes.
//!
//! A lane is a named sequence of entries on one broker or Raft group, and belongs to the user or token subject that
//! opened it. An entry is a message that was sent with the lane's name, or a marker: a record that has only a position.
//! The lane's *end* is the index of its next entry. A new lane need not start at 0.
//!
//! A send whose header properties have [`LANE`](crate::record::properties::LANE) and
//! [`LANE_END`](crate::record::properties::LANE_END) is conditional. The broker stores it only if the connection has the
//! lane open and the lane has that end. Otherwise the broker responds with
//! [`LANE_CONFLICT`](super::reply::Code::LANE_CONFLICT), and the client must open the lane again.

/// The maximum length of a lane's name in bytes.
pub const MAX_NAME: usize = 128;
/// The maximum length of a writer id in bytes.
pub const MAX_WRITER: usize = 64;
/// The maximum length of an entry's position or key in bytes.
pub const MAX_POSITION: usize = 512;
/// The maximum number of entries that one request may read.
pub const MAX_READ: u32 = 256;
/// The maximum number of bytes that the broker adds to the properties of a message that becomes an entry.
pub const MAX_ADDED_BYTES: usize = 64;

/// Returns whether `name` has 1 to [`MAX_NAME`] characters from `A-Za-z0-9_-.:/%|`.
pub fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.:/%|".contains(&byte);
    (1..=MAX_NAME).contains(&name.len()) && name.bytes().all(is_allowed)
}
