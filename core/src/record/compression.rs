//! Decompression of message bodies. Every function stops at a size limit (SEC-9).

use miniz_oxide::inflate::{self, DecompressError, TINFLStatus};

use super::sys_flag;
use crate::prelude::*;

/// The reason why a body cannot be decompressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompressionError {
    Corrupt,
    TooLarge,
    /// The algorithm is unknown, or needs the feature `codecs`.
    Unsupported,
}

/// Decompresses a stored body with the algorithm that its system flags name.
pub fn decompress(flags: i32, body: &[u8], max: usize) -> Result<Vec<u8>, CompressionError> {
    #[cfg(feature = "codecs")]
    return decompress_any(flags, body, max);
    #[cfg(not(feature = "codecs"))]
    match flags & sys_flag::COMPRESSION {
        0 | sys_flag::ZLIB => zlib(body, max),
        _ => Err(CompressionError::Unsupported),
    }
}

/// Like [`decompress`], with every algorithm.
#[cfg(feature = "decoders")]
pub fn decompress_any(flags: i32, body: &[u8], max: usize) -> Result<Vec<u8>, CompressionError> {
    match flags & sys_flag::COMPRESSION {
        0 | sys_flag::ZLIB => gzip_or_zlib(body, max),
        sys_flag::LZ4 => lz4(body, max),
        sys_flag::ZSTD => zstd(body, max),
        _ => Err(CompressionError::Unsupported),
    }
}

fn zlib(body: &[u8], max: usize) -> Result<Vec<u8>, CompressionError> {
    inflate::decompress_to_vec_zlib_with_limit(body, max).map_err(|error| inflate_error(&error))
}

fn inflate_error(error: &DecompressError) -> CompressionError {
    if error.status == TINFLStatus::HasMoreOutput { CompressionError::TooLarge } else { CompressionError::Corrupt }
}

/// Decompresses gzip or zlib data. gRPC clients and Apache's proxy use one label for both formats.
pub fn gzip_or_zlib(body: &[u8], max: usize) -> Result<Vec<u8>, CompressionError> {
    if !body.starts_with(&[0x1f, 0x8b]) {
        return zlib(body, max);
    }
    let (deflated, crc) = split_gzip(body).ok_or(CompressionError::Corrupt)?;
    let plain = inflate::decompress_to_vec_with_limit(deflated, max).map_err(|error| inflate_error(&error))?;
    if crc32fast::hash(&plain) == crc { Ok(plain) } else { Err(CompressionError::Corrupt) }
}

/// Returns the DEFLATE stream and the CRC of a gzip file with one member (RFC 1952).
fn split_gzip(body: &[u8]) -> Option<(&[u8], u32)> {
    const HEADER_CRC: u8 = 2;
    const EXTRA: u8 = 4;
    const NAME: u8 = 8;
    const COMMENT: u8 = 16;
    let (&[_, _, 8, flags, ..], mut rest) = body.split_first_chunk::<10>()? else { return None };
    if flags & EXTRA != 0 {
        let (len, extra) = rest.split_first_chunk()?;
        rest = extra.get(usize::from(u16::from_le_bytes(*len))..)?;
    }
    for text in [NAME, COMMENT] {
        if flags & text != 0 {
            rest = rest.get(rest.iter().position(|byte| *byte == 0)? + 1..)?;
        }
    }
    if flags & HEADER_CRC != 0 {
        rest = rest.get(2..)?;
    }
    let (deflated, trailer) = rest.split_last_chunk::<8>()?;
    Some((deflated, u32::from_le_bytes(*trailer.first_chunk()?)))
}

/// Decompresses a sequence of LZ4 frames. `lz4_flex` decodes the blocks, but its frame decoder needs `std`.
#[cfg(feature = "decoders")]
pub fn lz4(mut body: &[u8], max: usize) -> Result<Vec<u8>, CompressionError> {
    use CompressionError::{Corrupt, TooLarge};
    const CONTENT_CHECKSUM: u8 = 4;
    const CONTENT_SIZE: u8 = 8;
    const BLOCK_CHECKSUMS: u8 = 16;
    const UNCOMPRESSED: u32 = 1 << 31;
    let number = |rest: &mut &[u8]| Some(u32::from_le_bytes(*rest.split_off(..4)?.first_chunk()?));
    let is_intact = |rest: &mut &[u8], bytes: &[u8]| number(rest) == Some(twox_hash::XxHash32::oneshot(0, bytes));
    let mut plain = Vec::new();
    let mut scratch = Vec::new();
    while !body.is_empty() {
        let [0x04, 0x22, 0x4d, 0x18, flags, descriptor, rest @ ..] = body else { return Err(Corrupt) };
        body = rest.get(if flags & CONTENT_SIZE == 0 { 1 } else { 9 }..).ok_or(Corrupt)?;
        scratch.resize(scratch.len().max(1 << (8 + 2 * (descriptor >> 4 & 7))), 0);
        let start = plain.len();
        while let header @ 1.. = number(&mut body).ok_or(Corrupt)? {
            let mut block = body.split_off(..(header & !UNCOMPRESSED) as usize).ok_or(Corrupt)?;
            if flags & BLOCK_CHECKSUMS != 0 && !is_intact(&mut body, block) {
                return Err(Corrupt);
            }
            if header & UNCOMPRESSED == 0 {
                // A linked block may refer to earlier output.
                let len = lz4_flex::block::decompress_into_with_dict(block, &mut scratch, &plain[start..]);
                block = len.ok().and_then(|len| scratch.get(..len)).ok_or(Corrupt)?;
            }
            if plain.len() + block.len() > max {
                return Err(TooLarge);
            }
            plain.extend_from_slice(block);
        }
        if flags & CONTENT_CHECKSUM != 0 && !is_intact(&mut body, &plain[start..]) {
            return Err(Corrupt);
        }
    }
    Ok(plain)
}

/// Decompresses a sequence of Zstandard frames.
#[cfg(feature = "decoders")]
pub fn zstd(mut body: &[u8], max: usize) -> Result<Vec<u8>, CompressionError> {
    use CompressionError::{Corrupt, TooLarge};
    use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};
    let mut plain = Vec::new();
    while !body.is_empty() {
        // The streaming decoder fills a whole window of up to 128 MiB before it yields output, so count blocks instead.
        let mut decoder = FrameDecoder::new();
        let remaining = max - plain.len();
        decoder.init(&mut body).map_err(|_| Corrupt)?;
        let strategy = BlockDecodingStrategy::UptoBytes(remaining.saturating_add(1));
        let is_complete = decoder.decode_blocks(&mut body, strategy).map_err(|_| Corrupt)?;
        let frame = decoder.collect().filter(|frame| is_complete && frame.len() <= remaining).ok_or(TooLarge)?;
        if decoder.get_checksum_from_data().is_some_and(|sum| Some(sum) != decoder.get_calculated_checksum()) {
            return Err(Corrupt);
        }
        if plain.is_empty() { plain = frame } else { plain.extend_from_slice(&frame) }
    }
    Ok(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concatenated_frames_share_one_limit_and_checksums_are_verified() {
        let sum = twox_hash::XxHash32::oneshot(0, b"text").to_le_bytes();
        let lz4_frame = [&b"\x04\x22\x4d\x18\x64\x40\xa7\x04\0\0\x80text\0\0\0\0"[..], &sum].concat();
        let sum = twox_hash::XxHash64::oneshot(0, b"text").to_le_bytes();
        let zstd_frame = [&b"\x28\xb5\x2f\xfd\x24\x04\x21\0\0text"[..], &sum[..4]].concat();
        for (flags, frame) in [(sys_flag::LZ4, lz4_frame), (sys_flag::ZSTD, zstd_frame)] {
            let mut body = frame.repeat(2);
            assert_eq!(decompress_any(flags, &body, 8).as_deref(), Ok(&b"texttext"[..]));
            assert_eq!(decompress_any(flags, &body, 7), Err(CompressionError::TooLarge));
            body[frame.len() - 1] ^= 1;
            assert_eq!(decompress_any(flags, &body, 8), Err(CompressionError::Corrupt));
        }
    }
}
