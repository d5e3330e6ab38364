//! The fences at which ordered groups wait, and those that they may pass. See `messaging::consume::fences`.

use skylark_core::prelude::*;
use skylark_core::time::{Instant, Unix};

/// The maximum number of checks in one round of the driver. The other groups request theirs again.
const MAX_REQUESTED: usize = 256;

/// Asks whether a group has finished a topic's messages from before a fence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FenceCheck {
    pub group: String,
    pub topic: String,
    pub at: Unix,
    /// Whether the topic's retention reaches back to the fence, so that a broker that is down may have such messages.
    pub is_retained: bool,
    /// The epoch of the offset table at the time of the request. A later reset invalidates the result.
    pub(crate) epoch: u64,
}

#[derive(Debug, Default)]
pub struct Fences {
    requested: Vec<FenceCheck>,
    /// The checks that have succeeded, each with the time at which its result expires.
    passed: Vec<(FenceCheck, Instant)>,
}

impl Fences {
    /// Returns whether the check is the first that waits for the driver.
    pub fn request(&mut self, check: FenceCheck) -> bool {
        let is_first = self.requested.is_empty();
        if self.requested.len() < MAX_REQUESTED && !self.requested.contains(&check) {
            self.requested.push(check);
        }
        is_first
    }

    pub fn take_requested(&mut self) -> Vec<FenceCheck> {
        core::mem::take(&mut self.requested)
    }

    pub fn pass(&mut self, now: Instant, check: FenceCheck, until: Instant) {
        self.passed.retain(|(_, until)| now < *until);
        self.requested.retain(|other| *other != check);
        self.passed.push((check, until));
    }

    pub fn is_passed(&self, now: Instant, check: &FenceCheck) -> bool {
        self.passed.iter().any(|(passed, until)| passed == check && now < *until)
    }
}
