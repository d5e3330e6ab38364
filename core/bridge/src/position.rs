//! Positions: how a destination records which source message it received last.
//!
//! A position is the value of `BRIDGE_AT`, and the content of a lane's marker: `LANE:RUN:OFFSET:FINGERPRINT`. Positions
//! and the hashes in them are stored in both clusters, so neither the format nor the hash function may change.
//!
//! The *origin* of a message is a hash of its first record and that record's place, which all its copies share. A copy
//! has `LANE.ORIGIN` as its first field. In a marker, and in an older bridge's copy, the fingerprint stands in for it.

use skylark_core::prelude::*;
use skylark_core::wire::json;

/// Maximum length of an encoded position in bytes.
pub const MAX_LEN: usize = 3 * 16 + 2 * 19 + 4;

/// Identifies one record of a lane's source queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The index of the first lane entry of this run. Offsets increase within a run. A new run starts when the lane
    /// steps back, because the source lost messages. It is always 0 at a destination without lanes.
    pub run: u64,
    pub offset: u64,
    /// Distinguishes the record from another one that takes its offset after the source has lost its tail.
    pub fingerprint: u64,
}

impl Position {
    /// Appends the position in the lane with the id `lane`.
    pub fn write(&self, lane: u64, origin: u64, out: &mut Vec<u8>) {
        out.extend_from_slice(&hex(lane));
        if origin != self.fingerprint {
            out.push(b'.');
            out.extend_from_slice(&hex(origin));
        }
        for number in [self.run, self.offset] {
            out.push(b':');
            json::int(out, number as i64);
        }
        out.push(b':');
        out.extend_from_slice(&hex(self.fingerprint));
    }

    pub fn encode(&self, lane: u64) -> String {
        let mut out = Vec::with_capacity(MAX_LEN);
        self.write(lane, self.fingerprint, &mut out);
        String::from_utf8(out).unwrap_or_default()
    }

    /// Parses a position, and ignores its lane.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(4, ':').skip(1);
        let mut number = || u64::try_from(parts.next()?.parse::<i64>().ok()?).ok();
        let run = number()?;
        let offset = number()?;
        Some(Self { run, offset, fingerprint: u64::from_str_radix(parts.next()?, 16).ok()? })
    }
}

/// Returns the lane's id and the position in an encoded position.
pub fn parse_with_lane(text: &str) -> Option<(u64, Position)> {
    u64::from_str_radix(text.get(..16)?, 16).ok().zip(Position::parse(text))
}

/// Returns the origin in an encoded position.
pub fn origin(text: &str) -> Option<u64> {
    let (_, digits) = text.split_once('.').or_else(|| text.rsplit_once(':'))?;
    u64::from_str_radix(digits.get(..16)?, 16).ok()
}

/// Returns 16 uppercase hexadecimal digits.
pub fn hex(value: u64) -> [u8; 16] {
    core::array::from_fn(|index| b"0123456789ABCDEF"[(value >> (60 - 4 * index)) as usize & 15])
}

/// Adds a number to a hash, with one step of SplitMix64. The hash is not cryptographic.
pub const fn mix(hash: u64, value: u64) -> u64 {
    let mut z = (hash ^ value).wrapping_add(0x9E37_79B9_7F4A_7C15);
    z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}

/// Adds a text and its length to a hash.
pub fn mix_text(hash: u64, text: &str) -> u64 {
    let (words, rest) = text.as_bytes().as_chunks::<8>();
    let hash = words.iter().fold(mix(hash, text.len() as u64), |hash, word| mix(hash, u64::from_le_bytes(*word)));
    mix(hash, rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn positions_and_hashes_match_their_golden_vectors() {
        let position = Position { run: 7, offset: 1_234, fingerprint: 0xAB };
        assert_eq!(position.encode(0x1F), "000000000000001F:7:1234:00000000000000AB");
        let relayed = "000000000000001F.00000000000000CD:7:1234:00000000000000AB";
        assert_eq!((parse_with_lane(relayed), origin(relayed)), (Some((0x1F, position)), Some(0xCD)));
        assert_eq!(origin(&position.encode(0x1F)), Some(0xAB));
        assert_eq!(mix(0, 0), 0xE220_A839_7B1D_CDAF);
        assert_eq!(mix_text(1, "all-readings"), 0xFA48_44EB_CCFC_F6FB);
    }

    proptest! {
        #[test]
        fn a_position_round_trips(run in 0..=i64::MAX as u64, offset in 0..=i64::MAX as u64, fingerprint: u64) {
            let position = Position { run, offset, fingerprint };
            let text = position.encode(fingerprint);
            prop_assert!(text.len() <= MAX_LEN);
            prop_assert_eq!(Position::parse(&text), Some(position));
        }

        #[test]
        fn a_parsed_offset_can_be_incremented(text in "[0-9A:é-]{0,8}:-?[0-9]{0,2}:-?[0-9]{0,21}:[0-9A:]{0,17}") {
            prop_assert!(Position::parse(&text).is_none_or(|position| position.offset < u64::MAX));
        }
    }
}
