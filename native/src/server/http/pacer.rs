//! Shares the disk between a backup or a restore and the broker's producers.
//!
//! A flush waits behind any bulk transfer on its disk, whatever their priorities. The transfer therefore pauses instead.

use std::sync::Weak;
use std::time::{Duration, Instant};

use skylark_core::ids::LogPos;

use crate::server::FileBroker;
use crate::server::engine::Engine;

/// The minimum time between two pauses. The connection's buffers keep a slow network busy during such a short pause.
const SLICE: Duration = Duration::from_millis(40);
/// The length of a pause, as a share of the work before it.
const PAUSE_RATIO: f32 = 0.75;
/// A stalled client must not cause a long pause.
const MAX_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Pacer {
    engine: Weak<Engine<FileBroker>>,
    slice_start: Instant,
    /// The end of the broker's log at the previous pause.
    log_end: Option<LogPos>,
}

impl Pacer {
    pub(super) fn new(engine: &Weak<Engine<FileBroker>>) -> Self {
        Self { engine: engine.clone(), slice_start: Instant::now(), log_end: None }
    }

    /// Blocks the calling thread for a pause if one is due, and the broker's log has grown.
    pub(super) fn step(&mut self) {
        let worked = self.slice_start.elapsed();
        if worked < SLICE {
            return;
        }
        let end = self.engine.upgrade().map(|engine| engine.read(|broker| broker.status().end));
        if std::mem::replace(&mut self.log_end, end) != end {
            std::thread::sleep(worked.mul_f32(PAUSE_RATIO).min(MAX_PAUSE));
        }
        self.slice_start = Instant::now();
    }
}
