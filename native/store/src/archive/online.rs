//! Exports the store of a running broker. The export takes no lock and modifies no file.
//!
//! It reads the checkpoint first, then the tables, then the log. The tables therefore cover at least the checkpoint,
//! and refer to nothing after the end of the exported log. That log contains every record that the broker had written
//! when the export started. On a Raft node, it ends with a complete entry.
//!
//! Invariant: the archive holds one version of the log. A Raft node may replace its uncommitted entries at any time, so
//! the export fails if the records after the checkpoint have changed by its end.

use std::io::Write;
use std::path::Path;

use skylark_core::auth::Users;
use skylark_core::ids::LogPos;
use skylark_core::record::DelayLevels;
use skylark_core::record::raft_marker::RAFT_TOPIC;
use skylark_store::Table;
use skylark_store::archive::ArchiveHeader;
use skylark_store::checkpoint::{Checkpoint, CheckpointFile};

use super::checkpointed::{QueueRecovery, scan_tail};
use super::{Exported, TransferError, queue_ends, read_tables, write_archive};
use crate::consume_queue::ConsumeQueueFiles;
use crate::disk_limit::{self, DiskGuard};
use crate::kept::KeptFiles;
use crate::light::LightFiles;
use crate::segments::{Segments, segment_name};
use crate::{OsFileSystem, SEGMENT, dir, tables};

/// Number of times that a table is read before it counts as corrupt. A read that overlaps a save can see a checksum
/// file and a table file of different versions.
const TABLE_READS: usize = 3;

/// Like [`tables::read`], while a broker may be saving the table.
fn read_table(
    path: &Path,
    table: Table,
    accept: &mut dyn FnMut(&[u8]) -> bool,
) -> Result<Option<String>, TransferError> {
    let files = OsFileSystem { read_only: true };
    let mut read = || tables::read(&files, path, table, &mut *accept).map_err(TransferError::Store);
    (1..TABLE_READS).try_fold(read()?, |warning, _| if warning.is_some() { read() } else { Ok(None) })
}

/// Returns the file of the users in the store in `path`, or `None` if it has no users. An export warns if it is corrupt.
pub fn read_users(path: &Path) -> Result<Option<Vec<u8>>, TransferError> {
    let mut file = None;
    read_table(path, Table::Users, &mut |bytes| {
        Users::decode(bytes).map(|users| file = (!users.is_empty()).then(|| bytes.to_vec())).is_ok()
    })?;
    Ok(file)
}

/// Writes an archive of the store in `path` to `out`, while a broker may be using the store. `progress` receives the
/// number of log bytes exported and the total.
pub fn export_online(
    path: &Path,
    out: &mut impl Write,
    guard: DiskGuard,
    mut progress: impl FnMut(u64, u64),
) -> Result<Exported, TransferError> {
    let files = OsFileSystem { read_only: true };
    let checkpoint = tables::read_checkpoint(&files, path).map_err(TransferError::Store)?;
    let checkpoint = match checkpoint.as_deref().map(Checkpoint::decode) {
        Some(CheckpointFile::Valid(checkpoint, _)) => Checkpoint { flushed: checkpoint.queues, ..checkpoint },
        Some(CheckpointFile::UnsupportedVersion(version)) => return Err(dir::unsupported_version(path, version).into()),
        Some(CheckpointFile::Unknown) | None => return Err(TransferError::NoCheckpoint),
    };
    let saved = read_tables(|table, accept| read_table(path, table, accept))?;

    // Open segments stay readable even if retention deletes them.
    let (segment, segments) = dir::list_segments(&files, path, None, SEGMENT)?;
    let starts: Vec<u64> = segments.into_iter().filter(|(_, len)| *len > 0).map(|(start, _)| start).collect();
    let log = Segments::open(files, path.join("commitlog"), segment, &starts, false).map_err(TransferError::Store)?;
    let mut units = ConsumeQueueFiles::new(files, path.join("consumequeue"), path.join("skylark/sums"));
    let mut light = LightFiles::new(files, path, segment);
    // Rebuilt queue entries are not exported, so the delay levels do not matter.
    let recovered = QueueRecovery::new(&log, (&mut units, &mut light), checkpoint, DelayLevels::default(), false)
        .and_then(|recovery| recovery.finish(&log, (&mut units, &mut light), |_| ()))
        .map_err(TransferError::Store)?;
    let ends = queue_ends(&recovered.queues, &mut units, saved.raft.as_ref())?;

    let limit = starts.last().map_or(LogPos(0), |start| LogPos(start + segment));
    let tail = scan_tail(&log, recovered.end, limit).map_err(TransferError::Store)?;
    let records = if saved.raft.is_some() { tail.entries } else { tail.all };
    let checkpointed = recovered.queues.topic_key(RAFT_TOPIC).map_or(0, |key| recovered.queues.next_offset(key, 0));
    let last_entry = records.last_entry.max(checkpointed);
    if saved
        .raft
        .as_ref()
        .is_some_and(|meta| meta.lacks_tables || meta.has_lost_log || last_entry < meta.min_vote_entry.1)
    {
        return Err(TransferError::Lagging);
    }
    let parts = KeptFiles(&files, path);
    let kept = parts.is_used().map_err(TransferError::Store)?;
    let header =
        ArchiveHeader { segment, first: recovered.first, end: records.end, light: recovered.light.is_used(), kept };
    // A deleted segment frees no space while it is open, so a broker on a nearly full disk would delete ever more.
    let on_progress = |done, total| {
        progress(done, total);
        let oldest = header.first.plus(done).min(recovered.end);
        log.close_below(oldest);
        let is_deleted =
            done < total && !path.join("commitlog").join(segment_name(oldest.0 / segment * segment)).exists();
        if is_deleted && disk_limit::is_exceeded(path) { Err(TransferError::Overtaken) } else { Ok(()) }
    };
    let exported = write_archive(header, saved, (&log, &parts), (ends, &recovered.light), out, guard, on_progress)?;
    if scan_tail(&log, recovered.end, records.end).map_err(TransferError::Store)?.all != records {
        return Err(TransferError::Changed);
    }
    Ok(exported)
}
