//! The body of a batch send: a sequence of messages, each with a flag, a body and properties.
//!
//! Layout per message, with sizes in bytes: total size (4), magic and CRC (4 each, zero and ignored), flag (4), body
//! length (4), body, properties length (2), properties. The decoder ignores the total size and uses the inner lengths.

use super::RecordError;
use crate::prelude::*;

/// Maximum number of messages in a batch.
pub const MAX_MESSAGES: usize = 65_536;

/// One message in a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchEntry<'a> {
    /// An application-defined flag.
    pub flag: i32,
    pub body: &'a [u8],
    /// The encoded properties.
    pub properties: &'a str,
}

/// Appends a message to a batch body. The properties must not exceed 32,767 bytes.
pub fn write(entry: &BatchEntry<'_>, out: &mut Vec<u8>) {
    let size = 22 + entry.body.len() + entry.properties.len();
    out.extend_from_slice(&(size as u32).to_be_bytes());
    out.extend_from_slice(&[0; 8]);
    out.extend_from_slice(&entry.flag.to_be_bytes());
    out.extend_from_slice(&(entry.body.len() as u32).to_be_bytes());
    out.extend_from_slice(entry.body);
    out.extend_from_slice(&(entry.properties.len() as u16).to_be_bytes());
    out.extend_from_slice(entry.properties.as_bytes());
}

/// Iterates over the messages of a batch body. Iteration ends after the first error.
pub fn entries(body: &[u8]) -> Entries<'_> {
    Entries { rest: body, remaining: MAX_MESSAGES }
}

/// An iterator over the messages of a batch.
#[derive(Clone, Debug)]
pub struct Entries<'a> {
    rest: &'a [u8],
    remaining: usize,
}

impl<'a> Entries<'a> {
    fn next_entry(&mut self) -> Option<BatchEntry<'a>> {
        self.remaining = self.remaining.checked_sub(1)?;
        let (header, rest) = self.rest.split_first_chunk::<20>()?;
        let flag = i32::from_be_bytes(*header.get(12..)?.first_chunk()?);
        let len = u32::from_be_bytes(*header.get(16..)?.first_chunk()?) as usize;
        let (body, rest) = rest.split_at_checked(len)?;
        let (len, rest) = rest.split_first_chunk::<2>()?;
        let len = usize::try_from(i16::from_be_bytes(*len)).ok()?;
        let (properties, rest) = rest.split_at_checked(len)?;
        self.rest = rest;
        Some(BatchEntry { flag, body, properties: core::str::from_utf8(properties).ok()? })
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = Result<BatchEntry<'a>, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let entry = self.next_entry().ok_or(RecordError::Malformed);
        if entry.is_err() {
            self.rest = &[];
        }
        Some(entry)
    }
}
