//! Read-only verification of every record, ConsumeQueue entry, light index block, table and index file in a store.
//!
//! The log is the source of truth (STO-4). The verifier scans it as a full ConsumeQueue rebuild would, and compares the
//! resulting entries with the queue files. It uses the checkpoint's flushed position to distinguish corruption from a
//! torn tail. A torn tail and queues that lag the log are normal after a crash, so the verifier does not report them as
//! corruption.

use std::path::Path;

use skylark_core::ids::LogPos;
use skylark_core::record::SCHEDULE_TOPIC;
use skylark_store::checkpoint::{self, Checkpoint};
use skylark_store::consume_queue::{CqUnit, PAGE, UNIT, checksums};
use skylark_store::index::IndexLayout;
use skylark_store::recovery::{
    Recovery, RecoveryProgress, RecoveryReport, RecoveryStep, StoreInventory, UnsupportedVersion,
};
use skylark_store::{SavedTables, Table, UnitRun};

use super::dir::{OpenError, StoreDir, io as io_error, unsupported_version};
use super::fs::FileSystem;
use super::{consume_queue, index, light, segments, tables};

/// The result of [`verify`].
#[derive(Debug, Default)]
pub struct VerifyReport {
    /// Number of messages in the log that belong in a queue.
    pub messages: u64,
    /// Number of queues.
    pub queues: usize,
    /// Size of the log, in bytes.
    pub log: u64,
    /// Harmless findings that the next recovery fixes.
    pub notes: Vec<String>,
    /// A message for each case of corruption.
    pub problems: Vec<String>,
}

/// Verifies the store in `dir`, which must not be in use.
pub fn verify<F: FileSystem>(
    files: F,
    dir: &Path,
    mut progress: impl FnMut(RecoveryProgress),
) -> Result<VerifyReport, OpenError> {
    let (store_dir, segment, segment_starts) = StoreDir::open_read_only(files, dir)?;
    let files = &store_dir.files;
    let log_dir = dir.join("commitlog");
    let queue_dir = dir.join("consumequeue");
    let log = segments::Segments::open(files.clone(), log_dir.clone(), segment, &segment_starts, false)
        .map_err(io_error("open the log in", &log_dir))?;
    let mut units = consume_queue::ConsumeQueueFiles::new(files.clone(), queue_dir.clone(), dir.join("skylark/sums"));
    let mut result = VerifyReport::default();

    let bytes = tables::read_checkpoint(files, dir).map_err(io_error("read the checkpoint in", dir))?;
    let saved = match bytes.as_deref().map(Checkpoint::decode) {
        Some(checkpoint::CheckpointFile::Valid(saved, corrupt)) => Some((saved, corrupt)),
        Some(checkpoint::CheckpointFile::UnsupportedVersion(version)) => return Err(unsupported_version(dir, version)),
        Some(checkpoint::CheckpointFile::Unknown) => {
            result.notes.push(
                "cannot tell how much of the log was flushed: the checkpoint file is corrupt or was not written by Skylark".into(),
            );
            None
        }
        None => None,
    };
    // Pass recovery a checkpoint with a wrong ConsumeQueue hash (`digest`), which forces it to rebuild the queues. Keep
    // the checkpoint's flushed log position.
    let force_rebuild = saved.as_ref().map(|(saved, corrupt)| {
        Checkpoint { queues: LogPos(0), digest: !saved.digest, light: None, ..*saved }.encode(corrupt)
    });
    let queues = units.inventory().map_err(io_error("read the consume queues in", &queue_dir))?;
    let mut light = light::LightFiles::new(files.clone(), dir, segment);
    result.problems.extend(saved.as_ref().and_then(|(saved, _)| light.check(saved.light?)));
    let inventory = StoreInventory {
        segment,
        log: log.extent(),
        checkpoint: force_rebuild,
        queues,
        light: 0..0,
        clean: store_dir.clean,
    };
    let mut recovery =
        Recovery::new(inventory).map_err(|UnsupportedVersion(version)| unsupported_version(dir, version))?;
    let queues_flushed = saved.map_or(LogPos(0), |(saved, _)| saved.queues);
    let mut buffer = Vec::new();
    loop {
        match recovery.step() {
            RecoveryStep::Load(miss) => super::load(&mut recovery, miss, &log, (&mut units, &mut light), &mut buffer),
            RecoveryStep::Save(runs, _) => {
                for run in &runs {
                    let actual = units.read(&run.topic, run.queue_id, run.from, run.bytes.len() / UNIT);
                    match actual {
                        Ok(actual) => {
                            let inventory = check_entries(run, &actual, queues_flushed)
                                .or_else(|| check_checksums(&mut units, run, queues_flushed));
                            result.problems.extend(inventory);
                        }
                        Err(error) => result.problems.push(format!(
                            "consumequeue/{}/{} cannot be read from queue offset {}: {error}",
                            run.topic, run.queue_id, run.from
                        )),
                    }
                }
                recovery.handle_saved();
            }
            RecoveryStep::Finished => break,
        }
        progress(recovery.progress());
    }
    let mut recovered = recovery.finish();
    let kept = super::kept::KeptFiles(files, dir);
    result.problems.extend(kept.check(&mut recovered).map_err(io_error("read the kept messages in", dir))?);
    result.messages = recovered.report.messages + recovered.queues.kept.count_messages(recovered.first);
    result.log = recovered.end.0 - recovered.first.0;
    result.queues = recovered.queues.topics().map(|(_, count)| count as usize).sum();
    if !store_dir.clean {
        result.notes.push("the store was not shut down cleanly; the next start will rescan the end of the log".into());
    }
    let RecoveryReport { corrupt, invalid_records, torn, .. } = recovered.report;
    if torn {
        result.notes.push(format!(
            "the last log record is incomplete; the next start will truncate the log at offset {}",
            recovered.end.0
        ));
    }
    result.problems.extend(corrupt.iter().map(|corrupt| {
        let offset = corrupt.at.0 % segment;
        format!(
            "commitlog/{} has no valid record in {} bytes from offset {offset}",
            segments::segment_name(corrupt.at.0 - offset),
            corrupt.len
        )
    }));
    if invalid_records > 0 {
        result.problems.push(format!("{invalid_records} records have an invalid topic, queue id or queue offset"));
    }
    for table in Table::BROKER_TABLES.iter().filter(|table| **table != Table::Checkpoint) {
        let accept = |bytes: &[u8]| SavedTables::default().read(*table, bytes).is_ok();
        result.problems.extend(tables::read(files, dir, *table, accept).map_err(io_error("read the tables in", dir))?);
    }

    // After a crash, the index files are repaired on first use, so skip them.
    if store_dir.clean {
        // The layout depends on `maxLogBytes`.
        let first = super::fs::list(files, &dir.join("index")).unwrap_or_default().into_iter().next();
        let layout = first.and_then(|file| IndexLayout::of_size(file.len)).unwrap_or(IndexLayout::APACHE);
        result.problems.extend(index::check(files, dir, layout).map_err(io_error("read the index in", dir))?);
    }
    Ok(result)
}

/// Compares the ConsumeQueue entries on disk (`actual`) with those rebuilt from the log (`run`). Returns an error
/// message if they differ.
///
/// Skips the placeholder entries that stand in for missing messages. The entries are known to be flushed only up to log
/// position `queues_flushed`, so an all-zero entry for a later message is not an error.
fn check_entries(run: &UnitRun, actual: &[u8], queues_flushed: LogPos) -> Option<String> {
    let expected = run.bytes.as_chunks::<UNIT>().0;
    let actual = actual.as_chunks::<UNIT>().0;
    // For a delay-level message, the last 8 bytes of the entry hold the due time. Do not compare them, because the
    // configured delay levels may have changed since the message was sent.
    let compared = if run.topic == SCHEDULE_TOPIC { 12 } else { UNIT };
    let wrong = |(expected, actual): &(&[u8; UNIT], &[u8; UNIT])| {
        let Some(unit) = CqUnit::decode(expected).filter(|unit| unit.size > 0) else { return false };
        expected[..compared] != actual[..compared] && (unit.end() <= queues_flushed || **actual != [0; UNIT])
    };
    let mut pairs = expected.iter().zip(actual);
    let first = pairs.position(|pair| wrong(&pair))?;
    let more = pairs.filter(wrong).count();
    let from = run.from + first as u64;
    Some(format!(
        "consumequeue/{}/{} does not match the commit log (mismatched entries: {}, the first at queue offset {from})",
        run.topic,
        run.queue_id,
        1 + more
    ))
}

/// Verifies the checksum of each 512-entry ConsumeQueue page whose last entry is in `run`. Skips pages that are not yet
/// flushed. Returns an error message if a checksum does not match.
fn check_checksums<F: FileSystem>(
    units: &mut consume_queue::ConsumeQueueFiles<F>,
    run: &UnitRun,
    queues_flushed: LogPos,
) -> Option<String> {
    let topic = &run.topic;
    let queue_id = run.queue_id;
    let mut wrong = |page: u64| {
        let (Ok(Some(checksum)), Ok(bytes)) =
            (units.page_checksum(topic, queue_id, page), units.read(topic, queue_id, page * PAGE, PAGE as usize))
        else {
            return false;
        };
        let last = bytes.last_chunk().and_then(CqUnit::decode);
        last.is_some_and(|unit| unit.size > 0 && unit.end() <= queues_flushed)
            && checksums::extend(0, &bytes) != checksum
    };
    let count = run.checksums.iter().filter(|(page, _)| wrong(*page)).count();
    (count > 0).then(|| {
        format!("skylark/sums/{topic}/{queue_id} has {count} checksums that do not match the consume queue; delete this checksum file and the broker will rebuild it")
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs;
    use std::path::PathBuf;

    use skylark_store::StoreRequest;

    use super::super::OsFileSystem;
    use super::super::faulty::TempDir;
    use super::super::tests::{SIZE, append, open_with, stored};
    use super::*;

    /// Reads every file under `dir` into `into`.
    fn read_files(dir: &Path, into: &mut BTreeMap<PathBuf, Vec<u8>>) {
        for entry in fs::read_dir(dir).expect("list directory") {
            let path = entry.expect("entry").path();
            if path.is_dir() {
                read_files(&path, into);
            } else {
                let bytes = fs::read(&path).expect("file");
                into.insert(path, bytes);
            }
        }
    }

    /// Verifies a store and asserts that no file was modified.
    fn run_verify(dir: &TempDir) -> VerifyReport {
        let mut before = BTreeMap::new();
        let mut after = BTreeMap::new();
        read_files(&dir.0, &mut before);
        let verified = verify(OsFileSystem { read_only: true }, &dir.0, |_| ()).expect("verify store");
        read_files(&dir.0, &mut after);
        assert!(before == after, "verification must not modify the store");
        verified
    }

    #[test]
    fn verify_accepts_intact_store_and_reports_corruption() {
        // Upholds guarantees STO-2 and STO-4.
        let dir = TempDir::new();
        let store = open_with(&dir.0, SIZE);
        let at = append(&store, 0..200, 1000);
        drop(store);
        let unclean = run_verify(&dir);
        assert_eq!((unclean.problems, unclean.notes.len(), unclean.messages), (vec![], 1, 200));
        let store = open_with(&dir.0, SIZE);
        for bytes in ["{}", "{\"topicConfigTable\":{}}"] {
            let put = StoreRequest::WriteTable { table: Table::Topics, bytes: bytes.into() };
            stored(store.backend.execute(put)).expect("write table");
        }
        let error = verify(OsFileSystem { read_only: true }, &dir.0, |_| ()).expect_err("in use").to_string();
        assert!(error.contains("in use by process"), "{error}");
        store.backend.close().expect("closed");
        drop(store);
        let intact = run_verify(&dir);
        assert_eq!((intact.problems, intact.notes, intact.messages, intact.queues), (vec![], vec![], 200, 1));
        let segment = |at: LogPos| format!("commitlog/{}", segments::segment_name(at.0 / SIZE * SIZE));
        for (file, offset, expected) in [
            (segment(at[30]), at[30].0 % SIZE + 200, "has no valid record in"),
            (
                format!("consumequeue/T/0/{}", segments::segment_name(0)),
                17 * UNIT as u64 + 3,
                "mismatched entries: 1, the first at queue offset 17",
            ),
            ("config/topics.json".into(), 5, "topics.json: checksum mismatch"),
        ] {
            let path = dir.0.join(file);
            let good = fs::read(&path).expect("file");
            let mut bad = good.clone();
            bad[offset as usize] ^= 1;
            fs::write(&path, bad).expect("corrupt file");
            let problems = run_verify(&dir).problems;
            assert!(problems.len() == 1 && problems[0].contains(expected), "{problems:?}");
            fs::write(&path, good).expect("restore");
        }
        // Fill a page, then corrupt its checksum.
        let store = open_with(&dir.0, SIZE);
        append(&store, 200..600, 100);
        drop(store);
        open_with(&dir.0, SIZE).backend.close().expect("closed");
        assert_eq!(run_verify(&dir).problems, Vec::<String>::new());
        let path = dir.0.join("skylark/sums/T/0");
        let good = fs::read(&path).expect("read checksums");
        assert_eq!(good.len(), 4);
        fs::write(&path, [1, 2, 3, 4]).expect("corrupt file");
        let problems = run_verify(&dir).problems;
        assert!(
            problems.len() == 1 && problems[0].contains("skylark/sums/T/0 has 1 checksums that do not match"),
            "{problems:?}"
        );
        fs::write(&path, good).expect("restore");
        fs::remove_dir_all(dir.0.join("consumequeue/T")).expect("removed");
        let problems = run_verify(&dir).problems;
        assert!(
            problems.len() == 1 && problems[0].contains("mismatched entries: 600, the first at queue offset 0"),
            "{problems:?}"
        );
    }
}
