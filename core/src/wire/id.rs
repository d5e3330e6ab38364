//! Encodings and hashes shared by headers and records: offset message ids, Base64, Java's string hash and the CRC.

use core::net::{IpAddr, SocketAddr};

use base64::engine::general_purpose::{GeneralPurpose, NO_PAD, URL_SAFE};
use base64::{Engine as _, alphabet};

use crate::ids::LogPos;
use crate::prelude::*;

/// Appends `bytes` as uppercase hex.
pub(crate) fn hex(out: &mut Vec<u8>, bytes: &[u8]) {
    let (words, rest) = bytes.as_chunks::<4>();
    for word in words {
        out.extend_from_slice(&hex_digits(u32::from_be_bytes(*word)));
    }
    for byte in rest {
        out.extend_from_slice(&hex_digits(u32::from(*byte))[6..]);
    }
}

/// Returns the eight hex digits of `word`. Spreads each nibble into its own byte, then converts all bytes to ASCII at
/// once.
fn hex_digits(word: u32) -> [u8; 8] {
    const ONES: u64 = u64::MAX / 255;
    let word = u64::from(word);
    let word = (word | word << 16) & 0x0000_FFFF_0000_FFFF;
    let word = (word | word << 8) & 0x00FF_00FF_00FF_00FF;
    let word = (word | word << 4) & (ONES * 15);
    let is_alpha = (word + ONES * 6) >> 4 & ONES;
    (word + ONES * u64::from(b'0') + is_alpha * u64::from(b'A' - b'0' - 10)).to_be_bytes()
}

/// Appends a record's offset message id: the storing broker's address and port and the physical offset, as uppercase
/// hex. The id has 32 characters for IPv4 and 56 for IPv6.
pub fn write_offset_id(out: &mut Vec<u8>, host: &SocketAddr, at: LogPos) {
    // IPv4 and IPv6 ids end in the same 16-byte layout: the last 4 address bytes, the port (4) and the offset (8).
    let address = match host {
        SocketAddr::V4(host) => host.ip().to_bits(),
        SocketAddr::V6(host) => {
            hex(out, &host.ip().octets()[..12]);
            host.ip().to_bits() as u32
        }
    };
    let bytes = (u128::from(address) << 96 | u128::from(host.port()) << 64 | u128::from(at.0)).to_be_bytes();
    if super::IS_SMALL {
        return hex(out, &bytes);
    }
    out.extend_from_slice(bytes.map(|byte| HEX_PAIRS[usize::from(byte)]).as_flattened());
}

/// The two hex digits of each byte.
static HEX_PAIRS: [[u8; 2]; 256] = {
    let mut pairs = [[0; 2]; 256];
    let mut byte = 0;
    while byte < pairs.len() {
        pairs[byte] = [b"0123456789ABCDEF"[byte / 16], b"0123456789ABCDEF"[byte % 16]];
        byte += 1;
    }
    pairs
};

/// Returns a record's offset message id.
pub fn offset_id(host: &SocketAddr, at: LogPos) -> String {
    let mut out = Vec::with_capacity(56);
    write_offset_id(&mut out, host, at);
    String::from_utf8(out).unwrap_or_default()
}

/// Parses an offset message id, or returns `None` if `text` does not have that format. A `UNIQ_KEY` of 32 hex digits
/// can look the same, so success does not prove that `text` is an offset message id.
pub fn parse_offset_id(text: &str) -> Option<(SocketAddr, LogPos)> {
    let mut bytes = [0u8; 28];
    let digits = text.as_bytes();
    if digits.len() != 32 && digits.len() != 56 {
        return None;
    }
    for (slot, pair) in bytes.iter_mut().zip(digits.as_chunks::<2>().0) {
        let high = char::from(pair[0]).to_digit(16)?;
        let low = char::from(pair[1]).to_digit(16)?;
        *slot = (high << 4 | low) as u8;
    }
    let (ip, rest) = if digits.len() == 32 {
        let (ip, rest) = bytes.split_first_chunk::<4>()?;
        (IpAddr::from(*ip), rest)
    } else {
        let (ip, rest) = bytes.split_first_chunk::<16>()?;
        (IpAddr::from(*ip), rest)
    };
    let (port, rest) = rest.split_first_chunk::<4>()?;
    let at = rest.first_chunk::<8>()?;
    let port = u16::try_from(u32::from_be_bytes(*port)).ok()?;
    Some((SocketAddr::new(ip, port), LogPos(u64::from_be_bytes(*at))))
}

/// Encodes `bytes` as padded URL-safe Base64.
pub fn base64(bytes: &[u8]) -> String {
    URL_SAFE.encode(bytes)
}

/// Decodes standard or URL-safe Base64, with or without padding. Returns `None` for invalid input.
pub fn from_base64(text: &str) -> Option<Vec<u8>> {
    // Java's decoder ignores the unused bits of the last digit too.
    const DECODER: GeneralPurpose =
        GeneralPurpose::new(&alphabet::STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));
    DECODER.decode(text.trim_end_matches('=').replace('-', "+").replace('_', "/")).ok()
}

/// Returns Java's `String.hashCode`, computed over UTF-16 code units with 32-bit wrapping. Tag filters compare this
/// hash.
pub fn java_hash(text: &str) -> i32 {
    extend_java_hash(0, text)
}

/// Extends `hash`, the Java hash of a prefix, with `text`.
pub fn extend_java_hash(hash: i32, text: &str) -> i32 {
    let step = |hash: i32, unit: i32| hash.wrapping_mul(31).wrapping_add(unit);
    if !text.is_ascii() {
        return text.encode_utf16().fold(hash, |hash, unit| step(hash, unit.into()));
    }
    // Hash eight ASCII characters at a time in one `u64`: combine them into four pairs, then two groups of four, then
    // one value.
    let (words, rest) = text.as_bytes().as_chunks::<8>();
    let hash = words.iter().fold(hash, |hash, word| {
        const FOURTH: i32 = 31 * 31 * 31 * 31;
        let word = u64::from_le_bytes(*word);
        let twos = (word & 0x00FF_00FF_00FF_00FF) * 31 + (word >> 8 & 0x00FF_00FF_00FF_00FF);
        let fours = (twos & 0x0000_FFFF_0000_FFFF) * (31 * 31) + (twos >> 16 & 0x0000_FFFF_0000_FFFF);
        let eight = (fours as i32).wrapping_mul(FOURTH).wrapping_add((fours >> 32) as i32);
        hash.wrapping_mul(FOURTH.wrapping_mul(FOURTH)).wrapping_add(eight)
    });
    rest.iter().fold(hash, |hash, byte| step(hash, i32::from(*byte)))
}

/// Returns the CRC-32 with the top bit cleared, as records and registrations store it. The CRC of empty input is 0.
#[inline]
pub fn crc(bytes: &[u8]) -> u32 {
    let checksum = if super::IS_SMALL { super::crc::crc32(bytes) } else { crc32fast::hash(bytes) };
    checksum & 0x7FFF_FFFF
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_matches_java_at_every_length() {
        let text = "7F00000100002A13\x7f\x7f\x7f\x7f\x7f\x7f\x7f\x7f order-4711 主题 😀.";
        for text in text.char_indices().map(|(at, _)| &text[..at]) {
            let expected =
                text.encode_utf16().fold(-7_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()));
            assert_eq!(extend_java_hash(-7, text), expected, "{text}");
        }
    }

    #[test]
    fn base64_matches_java_url_encoder() {
        for (bytes, text) in [("", ""), ("f", "Zg=="), ("fo", "Zm8="), ("foo", "Zm9v"), ("\u{fb}??>~", "w7s_Pz5-")] {
            assert_eq!(base64(bytes.as_bytes()), text);
            assert_eq!(from_base64(text).as_deref(), Some(bytes.as_bytes()));
            assert_eq!(from_base64(text.trim_end_matches('=')).as_deref(), Some(bytes.as_bytes()));
        }
        assert_eq!(from_base64("A+B/"), from_base64("A-B_"));
        for bad in ["A", "AAAAA", "A.BC", "ä"] {
            assert_eq!(from_base64(bad), None, "{bad}");
        }
    }
}
