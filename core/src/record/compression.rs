//! Decompression of message bodies. Every function stops at a size limit (SEC-9).

use alloc::vec::Vec;

use miniz_oxide::inflate::{self, DecompressError, TINFLStatus};

use super::sys_flag;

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
        sys_flag::LZ4 => lz4_frame(body, max),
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

/// Decompresses one LZ4 frame. `lz4_flex` decodes the blocks, but its frame decoder needs `std`. The frame's checksums
/// are skipped, because the record's own checksum covers the body.
#[cfg(feature = "decoders")]
fn lz4_frame(body: &[u8], max: usize) -> Result<Vec<u8>, CompressionError> {
    const CONTENT_SIZE: u8 = 8;
    const BLOCK_CHECKSUMS: u8 = 16;
    const UNCOMPRESSED: u32 = 1 << 31;
    let [0x04, 0x22, 0x4d, 0x18, flags, descriptor, rest @ ..] = body else { return Err(CompressionError::Corrupt) };
    let mut rest = rest.get(if flags & CONTENT_SIZE == 0 { 1 } else { 9 }..).ok_or(CompressionError::Corrupt)?;
    let mut scratch = alloc::vec![0; 1 << (8 + 2 * (descriptor >> 4 & 7))];
    let mut plain = Vec::new();
    loop {
        let (header, after) = rest.split_first_chunk().ok_or(CompressionError::Corrupt)?;
        let header = u32::from_le_bytes(*header);
        if header == 0 {
            return Ok(plain);
        }
        let (mut block, after) =
            after.split_at_checked((header & !UNCOMPRESSED) as usize).ok_or(CompressionError::Corrupt)?;
        rest = after.get(if flags & BLOCK_CHECKSUMS == 0 { 0 } else { 4 }..).ok_or(CompressionError::Corrupt)?;
        if header & UNCOMPRESSED == 0 {
            // A linked block may refer to earlier output.
            let len = lz4_flex::block::decompress_into_with_dict(block, &mut scratch, &plain);
            block = len.ok().and_then(|len| scratch.get(..len)).ok_or(CompressionError::Corrupt)?;
        }
        if plain.len() + block.len() > max {
            return Err(CompressionError::TooLarge);
        }
        plain.extend_from_slice(block);
    }
}

#[cfg(feature = "decoders")]
fn zstd(body: &[u8], max: usize) -> Result<Vec<u8>, CompressionError> {
    use ruzstd::io::Read as _;
    /// The decoder buffers one window in addition to its output.
    const MAX_WINDOW: u64 = 32 << 20;
    let mut decoder = ruzstd::decoding::StreamingDecoder::new_with_max_window_size(body, MAX_WINDOW)
        .map_err(|_| CompressionError::Corrupt)?;
    let (mut plain, mut chunk) = (Vec::new(), [0; 8192]);
    loop {
        match decoder.read(&mut chunk).map_err(|_| CompressionError::Corrupt)? {
            0 => return Ok(plain),
            len if plain.len() + len > max => return Err(CompressionError::TooLarge),
            len => plain.extend_from_slice(&chunk[..len]),
        }
    }
}
