//! Tests recovery from power failures. Each test runs a short random sequence of appends, flushes and checkpoints, and
//! simulates a power failure after every operation.
//!
//! After the failure, each unflushed sector independently holds any of the contents that it has had since the last
//! flush.

use super::*;
use crate::trailer;
use skylark_core::prelude::*;

const SECTOR: usize = 512;
const SEGMENT: u64 = 8192;

/// A log on a disk that may lose any unflushed write to a sector.
struct SectorDisk {
    log: CommitLog,
    live: Vec<u8>,
    /// For each sector, the contents that a crash could leave on disk: first the flushed content, then one per later
    /// write.
    versions: Vec<Vec<[u8; SECTOR]>>,
    records: Vec<(LogPos, usize)>,
    checkpoint: Option<Vec<u8>>,
}

impl SectorDisk {
    fn new() -> Self {
        let len = 4 * SEGMENT as usize;
        Self {
            log: CommitLog::new(SEGMENT, LogPos(0)),
            live: vec![0; len],
            versions: vec![vec![[0; SECTOR]]; len / SECTOR],
            records: vec![],
            checkpoint: Some(Checkpoint::default().encode(&[])),
        }
    }

    fn append(&mut self, body: usize) {
        let n = self.records.len() as u64;
        let body = [b'a' + (n % 26) as u8].repeat(body);
        let len = record(LogPos(0), "T", 0, 0, &body).len();
        let fill = |at: LogPos, out: &mut Vec<u8>| out.extend(record(at, "T", (n % 3) as i32, n / 3, &body));
        let at = self.log.append(len, |_| Capacity::Ready, fill).expect("append");
        self.records.push((at, len));
    }

    /// Writes the pending batches of records. Each batch is followed by a trailer that records how far the log was
    /// flushed.
    fn write(&mut self) {
        while let Some(StoreRequest::Write { at, mut bytes, flushed }) = self.log.poll_write() {
            let end = at.plus(bytes.len() as u64);
            if end.0 % SEGMENT + trailer::TRAILER_LEN as u64 <= SEGMENT && end.0 % SEGMENT != 0 {
                bytes.extend(trailer::encode(end, flushed));
            }
            let start = at;
            let at = at.0 as usize;
            self.live[at..at + bytes.len()].copy_from_slice(&bytes);
            for sector in at / SECTOR..(at + bytes.len()).div_ceil(SECTOR) {
                let now = self.live[sector * SECTOR..][..SECTOR].try_into().expect("a sector");
                self.versions[sector].push(now);
            }
            self.log.handle_written(start, None);
        }
    }

    fn flush(&mut self) {
        if self.log.poll_flush().is_some() {
            for versions in &mut self.versions {
                versions.drain(..versions.len() - 1);
            }
            self.log.handle_flushed();
        }
    }

    fn write_checkpoint(&mut self) {
        let flushed = self.log.flushed();
        self.checkpoint = Some(Checkpoint { flushed, queues: flushed, digest: 1, ..Checkpoint::default() }.encode(&[]));
    }

    /// Calls `check` with each possible disk image after a power failure, up to `max` images.
    fn for_each_crash_image(&self, max: usize, mut check: impl FnMut(Image)) {
        let unflushed: Vec<usize> = (0..self.versions.len()).filter(|s| self.versions[*s].len() > 1).collect();
        let combinations = unflushed.iter().fold(1_usize, |n, s| n.saturating_mul(self.versions[*s].len()));
        for n in 0..combinations.min(max) {
            // If there are too many combinations, sample them uniformly.
            let mut pick =
                if combinations > max { (n as u64 + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15) } else { n as u64 };
            let mut log = self.live.clone();
            for sector in &unflushed {
                let versions = &self.versions[*sector];
                log[sector * SECTOR..][..SECTOR].copy_from_slice(&versions[pick as usize % versions.len()]);
                pick /= versions.len() as u64;
            }
            check(Image { segment: SEGMENT, log, checkpoint: self.checkpoint.clone(), ..Image::default() });
        }
    }

    /// Returns the position of the first record that is not intact in `log`.
    fn first_bad(&self, log: &[u8]) -> Option<LogPos> {
        let bad = |(at, len): &&(LogPos, usize)| log[at.0 as usize..][..*len] != self.live[at.0 as usize..][..*len];
        self.records.iter().find(bad).map(|(at, _)| *at)
    }

    fn messages(&self, end: LogPos) -> u64 {
        self.records.iter().filter(|(at, _)| *at < end).count() as u64
    }
}

/// Runs a random sequence of appends, flushes and checkpoints, and calls `check` after each step.
fn run_random_steps(seed: u64, steps: usize, mut check: impl FnMut(&SectorDisk)) {
    let mut state = seed;
    let mut below = move |limit: u64| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % limit
    };
    let mut disk = SectorDisk::new();
    for _ in 0..steps {
        match below(10) {
            0..6 => {
                for _ in 0..=below(3) {
                    disk.append(below(700) as usize);
                }
                disk.write();
            }
            6..9 => disk.flush(),
            _ => disk.write_checkpoint(),
        }
        check(&disk);
    }
}

#[test]
fn power_loss_truncates_only_unflushed_data() {
    // Checks that a power loss removes only the end of the log (DUR-2), and that recovery does not report it as
    // corruption (STO-3). Truncated data must not reappear (STO-5), and a second recovery must give the same result
    // (STO-6).
    let mut losses = 0;
    let mut torn = 0;
    for seed in 0..6 {
        run_random_steps(seed, 28, |disk| {
            disk.for_each_crash_image(40, |mut image| {
                let store = image.open();
                assert_eq!(store.report.corrupt, vec![], "seed {seed}");
                assert!(store.end >= disk.log.flushed(), "{:?} of {:?}", store.end, disk.log.flushed());
                assert_eq!(store.report.messages, disk.messages(store.end), "no hole");
                image.log.resize(disk.live.len(), 0);
                assert!(disk.first_bad(&image.log).is_none_or(|at| at >= store.end));
                let again = image.open();
                assert_eq!(
                    (again.end, max_offsets(&again), again.report.torn),
                    (store.end, max_offsets(&store), false)
                );
                losses += 1;
                torn += usize::from(store.report.torn);
            });
        });
    }
    assert!(losses > 2000 && torn > 500, "{losses} losses, {torn} torn");
}

#[test]
fn trailer_distinguishes_corruption_from_torn_tail() {
    // STO-3: flip one bit in each record, including those that the checkpoint does not cover.
    let mut reported = 0;
    let mut truncated = 0;
    for seed in 10..20 {
        run_random_steps(seed, 30, |disk| {
            let end = disk.log.written();
            let intact = Image { segment: SEGMENT, log: disk.live.clone(), ..Image::default() };
            let mut scan = trailer::TailScan::default();
            for at in (0..intact.log.len()).step_by(SEGMENT as usize) {
                scan.search(&intact.log[at..at + SEGMENT as usize], LogPos(at as u64), true);
            }
            assert!(scan.flushed <= disk.log.flushed(), "a trailer never overstates the flushed position");
            for (n, (at, len)) in disk.records.iter().enumerate() {
                let mut image = Image { checkpoint: disk.checkpoint.clone(), ..intact.clone() };
                let checkpointed = matches!(checkpoint::Checkpoint::decode(image.checkpoint.as_ref().expect("checkpoint")),
                    checkpoint::CheckpointFile::Valid(c, _) if c.flushed > *at);
                image.log[at.0 as usize + 30 + n % 60] ^= 4;
                let store = image.open();
                if checkpointed || scan.flushed > *at {
                    let range = store.report.corrupt.first().expect("the corruption is reported");
                    assert_eq!((range.at, store.report.corrupt.len(), store.end), (*at, 1, end));
                    assert!(range.len == *len as u64 || (at.0 + range.len).is_multiple_of(SEGMENT));
                    assert_eq!(store.report.messages, disk.records.len() as u64 - 1);
                    reported += 1;
                } else {
                    assert_eq!((store.end, store.report.corrupt.len(), store.report.torn), (*at, 0, true));
                    truncated += 1;
                }
            }
        });
    }
    assert!(reported > 1000 && truncated > 200, "{reported} reported as corrupt, {truncated} truncated");
}
