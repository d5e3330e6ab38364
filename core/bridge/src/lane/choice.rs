//! The state that a lane saves on the local cluster: its identity, its destination, and where it began there.
//!
//! The saved form is `ORIGIN:REMOTE:QUEUE[,NUMBER...]:BROKER`. The broker is empty until one is chosen.

use core::fmt::Write as _;

use skylark_core::prelude::*;
use skylark_core::time::Unix;

use crate::position::Position;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Choice {
    /// The hash of the source broker's name when the lane was first used.
    pub origin: u64,
    /// The hash of the remote cluster's address.
    pub remote: u64,
    pub target: Option<Target>,
    /// The number of logs that the lane has left. It is part of the lane's name, so only one log has entries under that
    /// name.
    pub generation: u64,
    /// When the target's name was last replaced, as far as the lane has acted on it.
    pub replaced_at: u64,
    /// The hash of the target's address.
    pub address: u64,
    /// Short hashes of the brokers that have run next to the target, and so cannot be the target under a new name.
    pub peers: Vec<u64>,
    pub floor: Option<Floor>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub broker: String,
    pub queue_id: i32,
}

/// The last source record that the destination does not need: an earlier log has it, or it precedes the start position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Floor {
    pub position: Position,
    pub stored_at: Unix,
}

impl Choice {
    pub fn encode(&self) -> String {
        let (broker, queue_id) = self.target.as_ref().map_or(("", 0), |to| (&*to.broker, to.queue_id));
        let floor = self.floor.map(|it| [it.position.offset + 1, it.position.fingerprint, it.stored_at.0 as u64]);
        let fixed = [self.generation, self.replaced_at, self.address];
        let numbers = [&fixed, &floor.unwrap_or_default(), &self.peers[..]].concat();
        let mut text = format!("{:016X}:{:016X}:{queue_id}", self.origin, self.remote);
        for number in &numbers[..numbers.iter().rposition(|number| *number > 0).map_or(0, |last| last + 1)] {
            // Writing to memory cannot fail.
            let _ = write!(text, ",{number:X}");
        }
        text + ":" + broker
    }

    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(4, ':');
        let hex = |text| u64::from_str_radix(text, 16).ok();
        let origin = hex(parts.next()?)?;
        let remote = hex(parts.next()?)?;
        let mut fields = parts.next()?.split(',');
        let broker = parts.next()?;
        let queue_id = fields.next()?.parse::<u16>().ok()?.into();
        let mut numbers = fields.map_while(hex);
        let [generation, replaced_at, address, end, fingerprint, time] =
            core::array::from_fn(|_| numbers.next().unwrap_or(0));
        let floor = |offset| Floor { position: Position { run: 0, offset, fingerprint }, stored_at: Unix(time as i64) };
        let target = (!broker.is_empty()).then(|| Target { broker: broker.into(), queue_id });
        let peers = numbers.collect();
        let floor = end.checked_sub(1).map(floor);
        Some(Self { origin, remote, target, generation, replaced_at, address, peers, floor })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_choice_matches_its_golden_vector() {
        let target = Some(Target { broker: "a:b".into(), queue_id: 3 });
        let plain = Choice { origin: 10, remote: 11, target, ..Choice::default() };
        let floor = Some(Floor { position: Position { run: 0, offset: 0, fingerprint: 12 }, stored_at: Unix(13) });
        let moved = Choice { generation: 1, address: 14, peers: [15].into(), floor, ..plain.clone() };
        for (choice, numbers) in [(plain, ""), (moved, ",1,0,E,1,C,D,F")] {
            let text = format!("000000000000000A:000000000000000B:3{numbers}:a:b");
            assert_eq!((&choice.encode(), Choice::parse(&text).as_ref()), (&text, Some(&choice)));
        }
        assert_eq!(["", "A:B:-1:a", "A:B:3"].map(Choice::parse), [None, None, None]);
    }
}
