//! The timer files: `timerlog/<20 digits>`, 100 MiB each, and `timerwheel`. Both are sparse and can be rebuilt from the
//! commit log. `skylark_store::timer` defines the formats.

use std::io;
use std::path::{Path, PathBuf};

use skylark_core::ids::LogPos;
use skylark_store::timer::{Extent, SEGMENT, SLOT, SLOTS, TimerLoad, TimerLogUnit, TimerWrite, UNIT};

use super::fs::{self, File, FileSystem, ignore_not_found};
use super::segments::{parse_base, segment_name};

/// Size of the wheel file, in bytes.
const WHEEL_LEN: u64 = SLOTS as u64 * SLOT as u64;

/// The timer files of a store.
#[derive(Debug)]
pub struct TimerFiles<F: FileSystem> {
    files: F,
    root: PathBuf,
    /// Start position and handle of the most recently used timer log file.
    open: Option<(u64, F::File)>,
    wheel: Option<F::File>,
    segment: u64,
}

impl<F: FileSystem> TimerFiles<F> {
    /// Creates a handle for the timer files under `root`. Files are opened or created on first use.
    pub fn new(files: F, root: &Path) -> Self {
        Self { files, root: root.into(), open: None, wheel: None, segment: SEGMENT }
    }

    fn dir(&self) -> PathBuf {
        self.root.join("timerlog")
    }

    /// Returns the start position and length of each timer log file, in order.
    fn segments(&self) -> io::Result<Vec<(u64, u64)>> {
        let entries = fs::list(&self.files, &self.dir())?.into_iter().filter(|entry| !entry.is_dir && entry.len > 0);
        Ok(entries.filter_map(|entry| Some((parse_base(&entry.name)?, entry.len))).collect())
    }

    /// Reads the timer data that `request` identifies. Unwritten bytes read as zeros.
    pub fn load(&mut self, request: TimerLoad) -> io::Result<Vec<u8>> {
        match request {
            TimerLoad::Extent => {
                let segments = self.segments()?;
                self.segment = segments.first().map_or(SEGMENT, |(_, len)| *len);
                let first = segments.first().map_or(0, |f| f.0);
                let end = segments.last().map_or(0, |f| f.0 + f.1);
                Ok(Extent { segment: self.segment, first, end }.encode())
            }
            TimerLoad::Log { at, len } => {
                let mut out = vec![0; len];
                let segment = self.segment;
                if let Some(file) = ignore_not_found(self.file(at - at % segment, false))? {
                    fs::read_or_zeros(file, &mut out, at % segment)?;
                }
                Ok(out)
            }
            TimerLoad::Wheel { from, count } => {
                let mut out = vec![0; count as usize * SLOT];
                if let Some(file) = ignore_not_found(self.files.open(&self.root.join("timerwheel"), false))? {
                    fs::read_or_zeros(&file, &mut out, u64::from(from) * SLOT as u64)?;
                }
                Ok(out)
            }
        }
    }

    /// Writes and flushes the timer log changes in `write`, and then the wheel changes.
    pub fn save(&mut self, write: &TimerWrite) -> io::Result<()> {
        if write.truncate {
            self.truncate(write.at)?;
        }
        let mut at = write.at;
        let mut rest = &write.log[..];
        while !rest.is_empty() {
            let offset = at % self.segment;
            let (chunk, later) = rest.split_at(rest.len().min((self.segment - offset) as usize));
            let file = self.file(at - offset, true)?;
            file.write_at(chunk, offset)?;
            file.sync_data()?;
            at += chunk.len() as u64;
            rest = later;
        }
        if !write.slots.is_empty() || write.clear_wheel {
            let wheel = self.wheel(write.clear_wheel)?;
            for (index, slot) in &write.slots {
                wheel.write_at(slot, u64::from(*index) * SLOT as u64)?;
            }
            wheel.sync_data()?;
        }
        Ok(())
    }

    /// Returns the timer log file that starts at `start`. If `create` is set, creates the file if necessary.
    fn file(&mut self, start: u64, create: bool) -> io::Result<&F::File> {
        if self.open.as_ref().is_none_or(|(open, _)| *open != start) {
            let dir = self.dir();
            let segment = self.segment;
            let path = dir.join(segment_name(start));
            let file = match self.files.open(&path, false) {
                Err(error) if create && error.kind() == io::ErrorKind::NotFound => {
                    self.files.create_dir(&dir)?;
                    let file = self.files.open(&path, true)?;
                    file.set_len(segment)?;
                    self.files.sync_dir(&dir)?;
                    self.files.sync_dir(&self.root)?;
                    file
                }
                other => other?,
            };
            // A crash during creation can leave the file without its full length.
            if create && file.size()? < segment {
                file.set_len(segment)?;
            }
            self.open = Some((start, file));
        }
        self.open.as_ref().map(|(_, file)| file).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn wheel(&mut self, clear: bool) -> io::Result<&F::File> {
        if self.wheel.is_none() {
            let file = self.files.open(&self.root.join("timerwheel"), true)?;
            if file.size()? != WHEEL_LEN {
                file.set_len(WHEEL_LEN)?;
                self.files.sync_dir(&self.root)?;
            }
            self.wheel = Some(file);
        }
        let wheel = self.wheel.as_ref().ok_or(io::ErrorKind::NotFound)?;
        if clear {
            wheel.set_len(0)?;
            wheel.set_len(WHEEL_LEN)?;
        }
        Ok(wheel)
    }

    /// Truncates the timer log: zeros everything from `at` onward and deletes later files.
    fn truncate(&mut self, at: u64) -> io::Result<()> {
        let dir = self.dir();
        for (start, len) in self.segments()?.into_iter().rev() {
            if start >= at {
                self.open = None;
                self.files.remove(&dir.join(segment_name(start)))?;
                self.files.sync_dir(&dir)?;
            } else if start + len > at {
                // Zero the rest of the file instead of shrinking it, because the store derives the size of all timer
                // log files from the length of the first one.
                let file = self.file(start, true)?;
                if fs::has_data(file, at - start, len)? {
                    file.zero(at - start, len - (at - start))?;
                }
                file.sync_data()?;
            }
        }
        Ok(())
    }

    /// Deletes the timer log files whose messages are all below commit log position `log_start`. The last file is
    /// always kept.
    pub fn delete_below(&mut self, log_start: LogPos) -> io::Result<()> {
        let mut segments = self.segments()?;
        segments.pop();
        for (start, len) in segments {
            // The last entry of a full file refers to the newest message in that file.
            let Some(last) = (len.saturating_sub(16) / UNIT as u64).checked_sub(1) else { return Ok(()) };
            let unit = self.load(TimerLoad::Log { at: start + last * UNIT as u64, len: UNIT })?;
            if TimerLogUnit::decode(&unit).is_none_or(|unit| unit.at >= log_start) {
                return Ok(());
            }
            self.open = None;
            self.files.remove(&self.dir().join(segment_name(start)))?;
            self.files.sync_dir(&self.dir())?;
        }
        Ok(())
    }
}
