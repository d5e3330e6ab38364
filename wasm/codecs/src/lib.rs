//! Decompresses LZ4 and Zstandard message bodies, which Apache's Java client writes as standard frames.
//!
//! This is a separate wasm module, so that only programs that receive such a body download it. It is a separate crate
//! so that it links no `std`, whose panic handler would make the module 30% larger. The TypeScript declarations are in
//! `wasm/npm/src/wasm/codecs.d.ts`.

#![no_std]

extern crate alloc;

use alloc::vec::Vec;
use skylark_core::record::compression::{self, CompressionError};
use wasm_bindgen::prelude::*;

#[cfg(target_arch = "wasm32")]
#[global_allocator]
static ALLOCATOR: rlsf::SmallGlobalTlsf = rlsf::SmallGlobalTlsf::new();

/// Traps. The caller receives an exception, as it does for invalid data.
#[cfg(target_arch = "wasm32")]
#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    core::arch::wasm32::unreachable()
}

/// Decompresses a sequence of LZ4 frames. Returns `None` if the output exceeds `limit` bytes.
#[wasm_bindgen]
pub fn lz4(input: &[u8], limit: usize) -> Result<Option<Vec<u8>>, JsValue> {
    to_js(compression::lz4(input, limit))
}

/// Decompresses a sequence of Zstandard frames. Returns `None` if the output exceeds `limit` bytes.
#[wasm_bindgen]
pub fn zstd(input: &[u8], limit: usize) -> Result<Option<Vec<u8>>, JsValue> {
    to_js(compression::zstd(input, limit))
}

fn to_js(result: Result<Vec<u8>, CompressionError>) -> Result<Option<Vec<u8>>, JsValue> {
    match result {
        Ok(body) => Ok(Some(body)),
        Err(CompressionError::TooLarge) => Ok(None),
        Err(_) => Err("the data is invalid".into()),
    }
}
