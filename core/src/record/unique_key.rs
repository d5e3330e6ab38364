//! Unique keys: the message ids that producers generate before sending.
//!
//! A key is the uppercase hex of these fields, with sizes in bytes: IP address (4 or 16), process id (2), a hash (4),
//! milliseconds since the start of the UTC month (4) and a counter (2). Keys from one generator are distinct unless it
//! generates more than 65,536 in one millisecond. The driver supplies the address, process id and hash, which keep keys
//! from different generators distinct.

use core::net::IpAddr;

use crate::prelude::*;
use crate::time::{Now, Unix};
use crate::wire::id::hex;

/// A generator of unique keys.
#[derive(Clone, Debug)]
pub struct UniqueKeys {
    prefix: Vec<u8>,
    counter: u16,
    /// The start of the current month and of the next month, in Unix milliseconds.
    month: (i64, i64),
}

impl UniqueKeys {
    /// Creates a generator. `seed` is the initial value of the counter.
    pub fn new(address: IpAddr, pid: u16, hash: u32, seed: u16) -> Self {
        let mut prefix = Vec::with_capacity(44);
        match address {
            IpAddr::V4(ip) => hex(&mut prefix, &ip.octets()),
            IpAddr::V6(ip) => hex(&mut prefix, &ip.octets()),
        }
        hex(&mut prefix, &pid.to_be_bytes());
        hex(&mut prefix, &hash.to_be_bytes());
        Self { prefix, counter: seed, month: (0, 0) }
    }

    /// Returns the next key, which has 32 characters, or 56 with an IPv6 address.
    pub fn next(&mut self, now: Now) -> String {
        let mut out = Vec::with_capacity(self.key_len());
        self.write_next(now, &mut out);
        String::from_utf8(out).unwrap_or_default()
    }

    /// Returns the length of each key.
    pub fn key_len(&self) -> usize {
        self.prefix.len() + 12
    }

    /// Appends the next key to `out`.
    pub fn write_next(&mut self, now: Now, out: &mut Vec<u8>) {
        let Unix(ms) = now.wall;
        if ms < self.month.0 || ms >= self.month.1 {
            self.month = month_bounds(ms);
        }
        self.counter = self.counter.wrapping_add(1);
        out.extend_from_slice(&self.prefix);
        // The time since the start of the month fits in a `u32`, because a month has fewer than 2^32 ms.
        hex(out, &(ms.wrapping_sub(self.month.0) as u32).to_be_bytes());
        hex(out, &self.counter.to_be_bytes());
    }
}

/// Returns the start of the UTC month that contains `ms` and the start of the next month, in Unix milliseconds.
fn month_bounds(ms: i64) -> (i64, i64) {
    const DAY: i64 = 86_400_000;
    // Civil calendar arithmetic: count days from March 1 of year 0, in eras of 400 years.
    let days = ms.div_euclid(DAY).clamp(-719_468, 100_000_000) + 719_468;
    let day_of_era = days.rem_euclid(146_097);
    let year = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year + year / 4 - year / 100);
    let month = (5 * day_of_year + 2) / 153; // Month 0 is March.
    let first = days - (day_of_year - (153 * month + 2) / 5);
    // `(153 * month + 2) / 5` is the number of days from March 1 to the start of `month`. A month's length is the
    // difference between two consecutive values. February ends the year, so it is handled separately.
    let leap = |year: i64| year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    let len =
        if month == 11 { 28 + i64::from(leap(year + 1)) } else { (153 * (month + 1) + 2) / 5 - (153 * month + 2) / 5 };
    ((first - 719_468) * DAY, (first - 719_468 + len) * DAY)
}
