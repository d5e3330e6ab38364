//! Schedules the background verification of the kept records, which finds corruption in parts that no consumer reads.

use skylark_core::prelude::*;
use skylark_core::time::{Instant, Now};
use skylark_store::kept::{Kept, PartId};

/// Time from the start of the broker to the first pass, in ms.
const INITIAL_DELAY_MS: u64 = 600_000;
/// Minimum time between the starts of two passes, in ms.
const PASS_INTERVAL_MS: u64 = 86_400_000;
/// The bytes to verify in one step.
const STEP_BYTES: u32 = 8 << 20;
/// A smaller part counts as this many bytes, which limits the number of reads in one step.
const MIN_PART_COST: u32 = STEP_BYTES / 16;

#[derive(Debug, Default)]
pub struct Scrub {
    next_pass: Option<Instant>,
    /// The part that was verified last.
    cursor: Option<PartId>,
    /// The number of parts that the current pass has yet to verify.
    remaining: usize,
}

impl Scrub {
    /// Returns the parts to verify in this step.
    pub fn step(&mut self, now: Now, kept: &Kept) -> Vec<PartId> {
        let next_pass = self.next_pass.get_or_insert(now.mono.plus_ms(INITIAL_DELAY_MS));
        if self.remaining == 0 && *next_pass <= now.mono && !kept.is_empty() {
            *next_pass = now.mono.plus_ms(PASS_INTERVAL_MS);
            self.remaining = kept.part_count();
            // The clock selects the first part, so that a broker that restarts often does not always verify the same ones.
            let first = now.wall.0.unsigned_abs() % self.remaining as u64;
            self.cursor = self.cursor.or_else(|| kept.parts().nth(first as usize).map(|part| part.id));
        }
        let mut parts = Vec::new();
        let mut bytes = 0;
        while self.remaining > 0 && bytes < STEP_BYTES {
            self.remaining -= 1;
            self.cursor = kept.next_part(self.cursor.unwrap_or_default());
            bytes += self.cursor.map_or(0, |part| part.len.max(MIN_PART_COST));
            parts.extend(self.cursor);
        }
        parts
    }
}
