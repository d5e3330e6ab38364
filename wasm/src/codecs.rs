//! Decompresses LZ4 and Zstandard message bodies, which Apache's Java client writes as standard frames.
//!
//! This is a separate wasm module, so that only programs that receive such a body download it. The TypeScript
//! declarations are in `wasm/npm/src/wasm/codecs.d.ts`.
//!
//! Invariant (SEC-9): decoding stops within one block after the output exceeds the limit.

use std::io::Read;

use lz4_flex::frame::FrameDecoder as Lz4Decoder;
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder as ZstdDecoder};
use wasm_bindgen::prelude::*;

/// The input is not valid data of its format.
pub struct Corrupt;

impl From<Corrupt> for JsValue {
    fn from(_: Corrupt) -> Self {
        "the data is invalid".into()
    }
}

/// Decompresses a sequence of LZ4 frames. Returns `None` if the output exceeds `limit` bytes.
#[wasm_bindgen]
pub fn lz4(input: &[u8], limit: usize) -> Result<Option<Vec<u8>>, Corrupt> {
    decode_frames(input, limit, |input, limit| {
        let mut frame = Vec::new();
        Lz4Decoder::new(input).take(limit as u64 + 1).read_to_end(&mut frame).map_err(|_| Corrupt)?;
        Ok(Some(frame))
    })
}

/// Decompresses a sequence of Zstandard frames. Returns `None` if the output exceeds `limit` bytes.
#[wasm_bindgen]
pub fn zstd(input: &[u8], limit: usize) -> Result<Option<Vec<u8>>, Corrupt> {
    decode_frames(input, limit, |input, limit| {
        // The streaming decoder fills a whole window of up to 128 MiB before it yields output, so count blocks instead.
        let mut decoder = ZstdDecoder::new();
        decoder.init(&mut *input).map_err(|_| Corrupt)?;
        if !decoder.decode_blocks(input, BlockDecodingStrategy::UptoBytes(limit + 1)).map_err(|_| Corrupt)? {
            return Ok(None);
        }
        let frame = decoder.collect();
        let checksum = decoder.get_checksum_from_data();
        if checksum.is_some() && checksum != decoder.get_calculated_checksum() {
            return Err(Corrupt);
        }
        Ok(frame)
    })
}

/// Calls `decode_frame` with the remaining input and the remaining limit until the input is consumed.
fn decode_frames(
    mut input: &[u8],
    limit: usize,
    decode_frame: impl Fn(&mut &[u8], usize) -> Result<Option<Vec<u8>>, Corrupt>,
) -> Result<Option<Vec<u8>>, Corrupt> {
    let mut output = Vec::new();
    while !input.is_empty() {
        let remaining = limit - output.len();
        match decode_frame(&mut input, remaining)?.filter(|frame| frame.len() <= remaining) {
            None => return Ok(None),
            Some(frame) if output.is_empty() => output = frame,
            Some(frame) => output.extend_from_slice(&frame),
        }
    }
    Ok(Some(output))
}
