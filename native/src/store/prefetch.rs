//! A thread that fills the page cache ahead of the log's end.
//!
//! Most of the time of a write to a new part of a file goes into allocating its pages, a few KiB at a time. This thread reads that part
//! first. The kernel's readahead then allocates the pages while no sender waits, and in large groups (folios) where the file system
//! has them, which are also cheaper to write to and to flush.
//! The disk is not read, because blocks that were never written are known to be zeros.
//!
//! Must stay true: a prefetch only reads, so one that fails or is skipped changes nothing but speed.
//! When to prefetch is decided in [`super::log`]. Start at [`request`].

use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::LazyLock;
use std::sync::mpsc::{SyncSender, sync_channel};

use memmap2::{Advice, MmapOptions};

/// The thread is started by the first request, so a server under light load does not have it.
static REQUESTS: LazyLock<SyncSender<(File, Range<u64>)>> = LazyLock::new(|| {
    let (sender, requests) = sync_channel(1);
    // If the thread cannot be started, all requests are dropped.
    let _ = std::thread::Builder::new().name("prefetch".into()).spawn(|| {
        for (file, range) in requests {
            let _ = populate(&file, range);
        }
    });
    sender
});

/// Asks for the pages of a range of a file, and returns at once. The request is dropped if the thread is behind.
pub fn request(file: &File, range: Range<u64>) {
    if let Ok(file) = file.try_clone() {
        let _ = REQUESTS.try_send((file, range));
    }
}

/// Reads a range into the page cache. Unlike `read`, a mapping copies nothing.
///
/// The mapping is not advised as `Sequential`: with that, readahead that starts in the middle of a file keeps to single pages.
fn populate(file: &File, range: Range<u64>) -> io::Result<()> {
    let map = MmapOptions::new().offset(range.start).len((range.end - range.start) as usize).map_raw_read_only(file)?;
    // This returns an error where an access to the mapping would raise SIGBUS.
    map.advise(Advice::PopulateRead)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;
    use crate::store::faulty::Temp;

    #[test]
    fn a_prefetch_keeps_what_was_written_and_fails_without_a_signal_beyond_the_file() {
        const LEN: u64 = 4 << 20;
        let temp = Temp::new();
        let path = temp.0.join("segment");
        let file = File::create_new(&path).expect("a file");
        file.set_len(LEN).expect("a length");
        file.write_all_at(b"before", 5000).expect("a write");
        let content = std::fs::read(&path).expect("a read");
        // Linux refuses this before version 5.14, which is harmless too.
        let _ = populate(&file, 0..LEN);
        assert!(populate(&file, LEN..2 * LEN).is_err());
        assert!(std::fs::read(&path).expect("a read") == content);
    }
}
