//! A thread that fills the page cache ahead of the end of the log.
//!
//! A write to a new part of a file spends most of its time allocating pages, a few KiB at a time. This thread reads
//! that part first, so the kernel's readahead allocates the pages while no producer is waiting. If the file system
//! supports them, readahead uses large folios (groups of pages), which are also cheaper to write and flush. No disk I/O
//! occurs, because unwritten blocks are known to be zeros.
//!
//! A prefetch only reads, so a failed or skipped one affects nothing but speed. `Segments::write` decides when to
//! prefetch.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::LazyLock;
use std::sync::mpsc::{SyncSender, sync_channel};

use memmap2::{Advice, MmapOptions};

/// The queue of prefetch requests. The first request starts the thread, so a lightly loaded server never starts it.
///
/// The thread has normal priority, because idle priority did not increase send throughput in benchmarks.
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

/// Requests a prefetch of a file range and returns immediately. The request is dropped if the thread is busy.
pub fn request(file: &File, range: Range<u64>) {
    if let Ok(file) = file.try_clone() {
        let _ = REQUESTS.try_send((file, range));
    }
}

/// Reads a file range into the page cache. Uses a memory mapping, because `read` would also copy the data.
///
/// Two alternatives were slower in benchmarks. Prefetching 2 MiB huge pages makes single-message writes a third slower.
/// `WILLNEED` and `MADV_SEQUENTIAL` make the kernel allocate single pages instead of large folios, at twice the CPU
/// cost.
fn populate(file: &File, range: Range<u64>) -> io::Result<()> {
    let map = MmapOptions::new().offset(range.start).len((range.end - range.start) as usize).map_raw_read_only(file)?;
    // `PopulateRead` returns an error in the cases where an access to the mapping would raise SIGBUS.
    map.advise(Advice::PopulateRead)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;
    use crate::faulty::TempDir;

    #[test]
    fn prefetch_preserves_data_and_fails_cleanly_past_end_of_file() {
        const LEN: u64 = 4 << 20;
        let temp = TempDir::new();
        let path = temp.0.join("segment");
        let file = File::create_new(&path).expect("create file");
        file.set_len(LEN).expect("set length");
        file.write_all_at(b"before", 5000).expect("write file");
        let content = std::fs::read(&path).expect("read file");
        // `populate` fails on Linux before 5.14. That is harmless, so ignore the result.
        let _ = populate(&file, 0..LEN);
        assert!(populate(&file, LEN..2 * LEN).is_err());
        assert!(std::fs::read(&path).expect("read file") == content);
    }
}
