//! The path of a message through bridges, which ends loops.
//!
//! `BRIDGE_VIA` lists the bridges' names. `BRIDGE_HOPS` is `CHECKSUM,STORE,...`, with one store ID for each name. The
//! checksum ties both properties to the copy that a bridge wrote, so that a new message which inherits them has no path.
//! A store ID tells bridges of one name apart; an empty one matches all of them.
//!
//! An older bridge extends only `BRIDGE_VIA`. If the lists differ in length, the path is therefore trusted unchecked.
//! Paths are stored in both clusters, so neither the format nor the checksum may change.

use skylark_core::prelude::*;
use skylark_core::record::properties::{self, BRIDGE_VIA};
use skylark_core::record::{self, Record};

use crate::position::{hex, mix, mix_text};
use crate::record::write_with;

pub const BRIDGE_HOPS: &str = "BRIDGE_HOPS";

#[derive(Clone, Copy, Debug, Default)]
pub struct Path<'a> {
    names: &'a str,
    stores: &'a str,
    /// Whether the checksum proves that a bridge wrote the record.
    pub is_verified: bool,
}

impl<'a> Path<'a> {
    /// Returns the path of a record in `topic`, which is empty unless a bridge wrote the record.
    pub fn of(record: &Record<'a>, topic: &str) -> Self {
        let text = record.properties;
        let Some(names) = text.contains(BRIDGE_VIA).then(|| properties::get(text, BRIDGE_VIA)).flatten() else {
            return Self::default();
        };
        let Some((sum, stores)) = properties::get(text, BRIDGE_HOPS).and_then(|hops| hops.split_once(',')) else {
            return Self { names, ..Self::default() };
        };
        let is_verified = names.split(',').count() == stores.split(',').count();
        let is_inherited = is_verified && sum.as_bytes() != checksum(record, topic);
        if is_inherited { Self::default() } else { Self { names, stores, is_verified } }
    }

    pub const fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Returns whether the last bridge copied the message inward, as a migration does.
    pub fn is_imported(&self) -> bool {
        self.is_verified && self.hops().last().is_some_and(|(_, store)| store.is_empty())
    }

    /// Returns whether the path includes this bridge. If either store ID is unknown, the name decides.
    pub fn includes(&self, bridge: &str, store: Option<u64>) -> bool {
        self.hops()
            .any(|(name, id)| name == bridge && (id.is_empty() || store.is_none_or(|own| id.as_bytes() == hex(own))))
    }

    /// Appends the properties for this path and one more hop. `copy` is the record as `topic` will store it.
    pub fn write(&self, (bridge, store): (&str, Option<u64>), copy: &Record<'_>, topic: &str, out: &mut Vec<u8>) {
        write_with(out, BRIDGE_VIA, |out| {
            for (name, _) in self.hops() {
                out.extend_from_slice(name.as_bytes());
                out.push(b',');
            }
            out.extend_from_slice(bridge.as_bytes());
        });
        write_with(out, BRIDGE_HOPS, |out| {
            out.extend_from_slice(&checksum(copy, topic));
            for (_, id) in self.hops() {
                out.push(b',');
                out.extend_from_slice(id.as_bytes());
            }
            out.push(b',');
            out.extend(store.into_iter().flat_map(hex));
        });
    }

    /// Returns the name and the store ID of each bridge.
    pub fn hops(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.names.split_terminator(',').zip(self.stores.split(',').chain(core::iter::repeat("")))
    }
}

/// Covers the born time, because a client sets a new one even when it sends a received message unchanged.
fn checksum(record: &Record<'_>, topic: &str) -> [u8; 16] {
    let body_crc = if record.body_crc == 0 { record::crc(record.body) } else { record.body_crc };
    hex(mix(mix_text(record.born_at.0 as u64, topic), body_crc.into()))
}
