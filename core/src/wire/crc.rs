//! CRC-32 for the client in browsers: each message that it reads goes through it, and each byte of the module is downloaded.
//!
//! Sixteen bytes at a time need tables of 16 KiB. They are made at the first use and not stored in the module, which makes it smaller than
//! with the table for one byte at a time that libraries offer.
//!
//! Most bytes of a long input need no table. The CRC's polynomial divides x^300 + x^155 + x^117 + x^89 + 1, and therefore also its eighth
//! power, which has the same exponents counted in bytes. Dividing by that multiple first takes four exclusive ors a word, and leaves a remainder
//! of about 300 bytes with the same sum. This is the idea of the algorithm known as Chorba.

use core::sync::atomic::{AtomicBool, AtomicU32, Ordering};

/// The degree of the multiple, in bytes.
const DEGREE: usize = 300;
/// Bytes that are processed in one step.
const BLOCK: usize = 16;
/// Blocks at the end of an input that hold the remainder.
const REMAINDER: usize = DEGREE.div_ceil(BLOCK);
/// Blocks after which the end of the quotient is moved to the front of its buffer.
const ROUND: usize = 96;

/// Table `n` has the sum of each byte with `n` zero bytes behind it. Atomic numbers, since a program may have several threads; all write
/// the same.
static TABLES: [[AtomicU32; 256]; 16] = [const { [const { AtomicU32::new(0) }; 256] }; 16];
/// All tables are complete, for whichever thread reads this.
static ARE_MADE: AtomicBool = AtomicBool::new(false);

fn sum_of(zeros: usize, byte: u32) -> u32 {
    TABLES[zeros][(byte & 0xFF) as usize].load(Ordering::Relaxed)
}

/// The sum of eight bytes, the first of them lowest, with so many zero bytes behind them.
fn sum_of_word(zeros: usize, word: u64) -> u32 {
    let (low, high) = (word as u32, (word >> 32) as u32);
    let low = sum_of(zeros + 7, low)
        ^ sum_of(zeros + 6, low >> 8)
        ^ (sum_of(zeros + 5, low >> 16) ^ sum_of(zeros + 4, low >> 24));
    let high = sum_of(zeros + 3, high)
        ^ sum_of(zeros + 2, high >> 8)
        ^ (sum_of(zeros + 1, high >> 16) ^ sum_of(zeros, high >> 24));
    low ^ high
}

fn make_tables() {
    for byte in 0..256_u32 {
        let mut sum = byte;
        for _ in 0..8 {
            sum = sum >> 1 ^ 0xEDB8_8320 & (sum & 1).wrapping_neg();
        }
        TABLES[0][byte as usize].store(sum, Ordering::Relaxed);
    }
    for tables in TABLES.windows(2) {
        for (before, after) in tables[0].iter().zip(&tables[1]) {
            let before = before.load(Ordering::Relaxed);
            after.store(sum_of(0, before) ^ before >> 8, Ordering::Relaxed);
        }
    }
    ARE_MADE.store(true, Ordering::Release);
}

/// The sum of these bytes.
pub fn crc32(bytes: &[u8]) -> u32 {
    if !ARE_MADE.load(Ordering::Acquire) {
        make_tables();
    }
    let (blocks, rest) = bytes.as_chunks::<BLOCK>();
    let mut sum = match blocks.split_last_chunk() {
        Some((front @ [_, ..], last)) => divide(front, last),
        _ => blocks.iter().fold(u32::MAX, |sum, block| add_block(sum, u128::from_le_bytes(*block))),
    };
    for byte in rest {
        sum = sum_of(0, sum ^ u32::from(*byte)) ^ sum >> 8;
    }
    !sum
}

/// Divides the blocks by the multiple, and returns the running sum of the remainder.
fn divide(front: &[[u8; BLOCK]], last: &[[u8; BLOCK]; REMAINDER]) -> u32 {
    let mut quotient = [0; DEGREE + (ROUND + REMAINDER) * BLOCK];
    // The first round is the short one, so that each ends at the same place, behind which the buffer stays zero.
    for (round, blocks) in front.rchunks(ROUND).rev().enumerate() {
        let start = (ROUND - blocks.len()) * BLOCK;
        if round == 0 {
            // A CRC-32 starts by inverting the first four bytes. These four are combined with them and with no others.
            quotient[start..][..4].fill(0xFF);
        } else {
            quotient.copy_within(ROUND * BLOCK..ROUND * BLOCK + DEGREE, 0);
        }
        extend(&mut quotient[start..], blocks);
    }
    let (mut sum, mut rest) = (0, &quotient[ROUND * BLOCK..]);
    for block in last {
        let Some(window) = rest.first_chunk() else { break };
        (sum, rest) = (add_block(sum, reduce(block, window)), &rest[BLOCK..]);
    }
    sum
}

/// Writes the quotient of these blocks behind the [`DEGREE`] bytes of it that are there.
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

/// Subtracts from a block what the quotient before it contributes. With a window of constant length, no access needs a bounds check.
// The module is compiled for size, and a call would take longer than the work.
#[inline(always)]
fn reduce(block: &[u8; BLOCK], window: &[u8; DEGREE + BLOCK]) -> u128 {
    let term = |exponent: usize| window[exponent..].first_chunk().map_or(0, |bytes| u128::from_le_bytes(*bytes));
    u128::from_le_bytes(*block) ^ term(0) ^ term(89) ^ term(117) ^ term(155)
}

fn add_block(sum: u32, block: u128) -> u32 {
    sum_of_word(8, block as u64 ^ u64::from(sum)) ^ sum_of_word(0, (block >> 64) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sums_are_those_of_the_standard() {
        assert_eq!(crc32(b"123456789"), 0xCBF4_3926);
        let bytes: alloc::vec::Vec<u8> = (0..4_000_u32).map(|n| ((n * n) >> 3) as u8).collect();
        for len in 0..bytes.len() {
            assert_eq!(crc32(&bytes[..len]), crc32fast::hash(&bytes[..len]), "{len} bytes");
        }
    }
}
