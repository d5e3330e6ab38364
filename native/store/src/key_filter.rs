//! A Bloom filter of a part's key hashes, which lets a search skip the part after reading one block.
//!
//! ```text
//! block = 60 bytes of bits | CRC u32
//! ```
//!
//! The blocks follow the part in its file, and a hash sets eight bits in one of them. The filter is derived from the part's
//! index and is not included in the part's length, so transfers, archives and earlier releases never see it.

use std::io;

use skylark_store::kept::PartId;
use skylark_store::kept::part::PartIndex;

use super::fs::{self, File};

const BLOCK_BYTES: usize = 64;
const BITS_BYTES: usize = BLOCK_BYTES - 4;
/// A key takes about seven bytes of the index, so it gets at least 13 bits of the filter.
const INDEX_BYTES_PER_BLOCK: usize = 256;
/// A smaller index is as cheap to read as a filter.
const MIN_INDEX_BYTES: usize = 4096;

#[derive(Clone, Copy, Debug)]
pub struct KeyFilter {
    part: PartId,
    blocks: usize,
}

impl KeyFilter {
    /// Returns the filter of a part whose index has this length, unless it needs none.
    pub fn new(part: PartId, index_len: usize) -> Option<Self> {
        (index_len >= MIN_INDEX_BYTES).then_some(Self { part, blocks: index_len / INDEX_BYTES_PER_BLOCK })
    }

    /// Returns whether the part may have a key with this hash, or `None` if the file has no valid block for it.
    pub fn may_contain(self, file: &impl File, hash: u32) -> Option<bool> {
        let (number, bits) = self.locate(hash);
        let mut block = [0; BLOCK_BYTES];
        fs::read_or_zeros(file, &mut block, u64::from(self.part.len) + (number * BLOCK_BYTES) as u64).ok()?;
        (block[BITS_BYTES..] == self.checksum(number, &block))
            .then(|| bits.iter().all(|bit| block[bit / 8] & 1 << (bit % 8) != 0))
    }

    /// Writes the filter for `index`. Does nothing if the index is corrupt, or if the write would hide a truncation.
    pub fn write(self, file: &impl File, index: &[u8]) -> io::Result<()> {
        let is_complete = file.size()? >= self.part.len.into();
        let Some(index) = PartIndex::decode(index, 0).filter(|_| is_complete) else { return Ok(()) };
        let mut blocks = vec![[0; BLOCK_BYTES]; self.blocks];
        for (number, bits) in index.keys.iter().map(|(hash, _)| self.locate(*hash)) {
            for bit in bits {
                blocks[number][bit / 8] |= 1 << (bit % 8);
            }
        }
        for (number, block) in blocks.iter_mut().enumerate() {
            let checksum = self.checksum(number, block);
            block[BITS_BYTES..].copy_from_slice(&checksum);
        }
        file.write_at(blocks.as_flattened(), self.part.len.into())
    }

    /// Returns the number of a hash's block, and of its bits in that block.
    fn locate(self, hash: u32) -> (usize, [usize; 8]) {
        let mut state = u64::from(hash) + 1;
        let mut next = |count: usize| {
            state = (state ^ state >> 29).wrapping_mul(0x9E37_79B9_7F4A_7C15);
            (((state >> 32) * count as u64) >> 32) as usize
        };
        (next(self.blocks), std::array::from_fn(|_| next(BITS_BYTES * 8)))
    }

    /// Returns the checksum of a block's bits and place. It is never 0, which unwritten blocks have.
    fn checksum(self, number: usize, block: &[u8; BLOCK_BYTES]) -> [u8; 4] {
        let mut hasher = crc32fast::Hasher::new_with_initial(self.part.checksum);
        hasher.update([self.blocks, number].map(|field| (field as u32).to_be_bytes()).as_flattened());
        hasher.update(&block[..BITS_BYTES]);
        hasher.finalize().max(1).to_be_bytes()
    }
}
