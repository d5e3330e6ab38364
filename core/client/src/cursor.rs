//! The position that a reader of a lite topic saves in order to resume.

use core::fmt;
use core::num::ParseIntError;
use core::str::FromStr;

use skylark_core::time::Unix;

use super::Message;

/// A position in a lite topic, with which the broker can detect that a restore has reused its offset.
///
/// Save it with `to_string` and load it with `parse`. A plain offset converts or parses to a cursor without that check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// The next offset to read.
    pub offset: u64,
    /// The store time of the message before `offset`.
    pub stored: Option<Unix>,
}

impl Message {
    /// Returns the position after this message, at which a reader of its lite topic can resume.
    pub fn cursor(&self) -> Cursor {
        Cursor { offset: self.offset.saturating_add(1), stored: Some(self.stored) }
    }
}

impl From<u64> for Cursor {
    fn from(offset: u64) -> Self {
        Self { offset, stored: None }
    }
}

/// Applications store this format, and the npm package uses it too.
impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.offset)?;
        self.stored.map_or(Ok(()), |stored| write!(f, "@{}", stored.0))
    }
}

impl FromStr for Cursor {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let Some((offset, stored)) = text.split_once('@') else { return text.parse::<u64>().map(Self::from) };
        Ok(Self { offset: offset.parse()?, stored: Some(Unix(stored.parse()?)) })
    }
}
