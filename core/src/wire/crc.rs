//! A CRC-32 for the browser client, which verifies every received message and must keep its download small.
//!
//! Processing 16 bytes at a time needs 16 KiB of tables. They are computed on first use, so the wasm module stores no
//! table. This makes it smaller than with a library's byte-at-a-time table.
//!
//! Long inputs use the Chorba algorithm, which needs no table lookup for most bytes:
//! 1. P = x^300 + x^155 + x^117 + x^89 + 1 is a multiple of the CRC polynomial, and so is P^8.
//! 2. P^8 has the same five terms with each exponent multiplied by 8, so its shifts are whole bytes.
//! 3. Dividing the input by P^8 therefore takes only four XORs per word.
//! 4. The remainder is about 300 bytes long and has the same CRC as the input.

use core::sync::atomic::{AtomicBool, AtomicU32, Ordering};

/// The degree of the divisor in [`divide`], in bytes (2,400 bits). The divisor is a multiple of the CRC polynomial.
const DEGREE: usize = 300;
/// Size of one input block in bytes. The CRC loops process one block per iteration.
const BLOCK: usize = 16;
/// Size of the remainder of the polynomial division, in blocks. The remainder takes the place of the last blocks of the
/// input.
const REMAINDER: usize = DEGREE.div_ceil(BLOCK);
/// Number of input blocks that the polynomial division processes before its quotient buffer is full. It then moves the
/// last `DEGREE` bytes to the start of the buffer and continues.
const ROUND: usize = 96;

/// Table `n` contains the CRC of each byte followed by `n` zero bytes. The entries are atomic because several threads
/// may initialize them concurrently, all with the same values.
static TABLES: [[AtomicU32; 256]; 16] = [const { [const { AtomicU32::new(0) }; 256] }; 16];
/// Whether [`TABLES`] is initialized.
static INITIALIZED: AtomicBool = AtomicBool::new(false);

fn lookup(zeros: usize, byte: u32) -> u32 {
    TABLES[zeros][(byte & 0xFF) as usize].load(Ordering::Relaxed)
}

/// Returns the CRC of the 8 little-endian bytes of `word`, followed by `zeros` zero bytes.
fn lookup_word(zeros: usize, word: u64) -> u32 {
    let low = word as u32;
    let high = (word >> 32) as u32;
    let low = lookup(zeros + 7, low)
        ^ lookup(zeros + 6, low >> 8)
        ^ (lookup(zeros + 5, low >> 16) ^ lookup(zeros + 4, low >> 24));
    let high = lookup(zeros + 3, high)
        ^ lookup(zeros + 2, high >> 8)
        ^ (lookup(zeros + 1, high >> 16) ^ lookup(zeros, high >> 24));
    low ^ high
}

fn init_tables() {
    for byte in 0..256_u32 {
        let mut crc = byte;
        for _ in 0..8 {
            crc = crc >> 1 ^ 0xEDB8_8320 & (crc & 1).wrapping_neg();
        }
        TABLES[0][byte as usize].store(crc, Ordering::Relaxed);
    }
    for tables in TABLES.windows(2) {
        for (before, after) in tables[0].iter().zip(&tables[1]) {
            let before = before.load(Ordering::Relaxed);
            after.store(lookup(0, before) ^ before >> 8, Ordering::Relaxed);
        }
    }
    INITIALIZED.store(true, Ordering::Release);
}

/// Returns the CRC-32 of `bytes`.
pub fn crc32(bytes: &[u8]) -> u32 {
    if !INITIALIZED.load(Ordering::Acquire) {
        init_tables();
    }
    let (blocks, rest) = bytes.as_chunks::<BLOCK>();
    let mut crc = match blocks.split_last_chunk() {
        Some((front @ [_, ..], last)) => divide(front, last),
        _ => blocks.iter().fold(u32::MAX, |crc, block| add_block(crc, u128::from_le_bytes(*block))),
    };
    for byte in rest {
        crc = lookup(0, crc ^ u32::from(*byte)) ^ crc >> 8;
    }
    !crc
}

/// Divides the input (`front`, then `last`) by a multiple of the CRC polynomial, and returns the running CRC of the
/// remainder. The remainder is only about 300 bytes long, but has the same CRC as the input.
fn divide(front: &[[u8; BLOCK]], last: &[[u8; BLOCK]; REMAINDER]) -> u32 {
    let mut quotient = [0; DEGREE + (ROUND + REMAINDER) * BLOCK];
    // Process the input in groups of `ROUND` blocks. If one group is shorter, it comes first. Every group then ends at
    // the same index of `quotient`, so the bytes after that index stay zero.
    for (round, blocks) in front.rchunks(ROUND).rev().enumerate() {
        let start = (ROUND - blocks.len()) * BLOCK;
        if round == 0 {
            // CRC-32 requires inverting the first four input bytes. `reduce` XORs the input with bytes of `quotient`,
            // so four 0xFF bytes here perform that inversion.
            quotient[start..][..4].fill(0xFF);
        } else {
            quotient.copy_within(ROUND * BLOCK..ROUND * BLOCK + DEGREE, 0);
        }
        extend(&mut quotient[start..], blocks);
    }
    let mut crc = 0;
    let mut rest = &quotient[ROUND * BLOCK..];
    for block in last {
        let Some(window) = rest.first_chunk() else { break };
        crc = add_block(crc, reduce(block, window));
        rest = &rest[BLOCK..];
    }
    crc
}

/// Continues the polynomial long division of `divide` over `blocks`. On entry, the first [`DEGREE`] bytes of `quotient`
/// must hold the latest bytes of the quotient so far. This function writes the new quotient bytes after them.
#[inline(never)]
fn extend(mut quotient: &mut [u8], blocks: &[[u8; BLOCK]]) {
    for block in blocks {
        let Some(window) = quotient.first_chunk_mut() else { break };
        let word = reduce(block, window);
        if let Some(slot) = window.last_chunk_mut() {
            *slot = word.to_le_bytes();
        }
        quotient = &mut quotient[BLOCK..];
    }
}

/// Performs one step of the polynomial long division, and returns the next 16 bytes of the quotient. `window` holds the
/// preceding quotient bytes. XORs `block` with four slices of `window`, one for each of the divisor's terms x^155,
/// x^117, x^89 and 1. The fixed size of `window` eliminates bounds checks.
// Force inlining: the wasm module is optimized for size, and a call would cost more than the function body.
#[inline(always)]
fn reduce(block: &[u8; BLOCK], window: &[u8; DEGREE + BLOCK]) -> u128 {
    let term = |exponent: usize| window[exponent..].first_chunk().map_or(0, |bytes| u128::from_le_bytes(*bytes));
    u128::from_le_bytes(*block) ^ term(0) ^ term(89) ^ term(117) ^ term(155)
}

fn add_block(crc: u32, block: u128) -> u32 {
    lookup_word(8, block as u64 ^ u64::from(crc)) ^ lookup_word(0, (block >> 64) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crc_matches_crc32fast() {
        assert_eq!(crc32(b"123456789"), 0xCBF4_3926);
        let bytes: alloc::vec::Vec<u8> = (0..4_000_u32).map(|n| ((n * n) >> 3) as u8).collect();
        for len in 0..bytes.len() {
            assert_eq!(crc32(&bytes[..len]), crc32fast::hash(&bytes[..len]), "{len} bytes");
        }
    }
}
