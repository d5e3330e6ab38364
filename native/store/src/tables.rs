//! Atomic replacement of the table files: `config/*.json` and `checkpoint`.
//!
//! A new version of table file `X` is written to `X.new`, flushed, and renamed to `X`. The previous version becomes
//! `X.bak`, as in the Java broker. At least one of `X` and `X.bak` exists at all times (DUR-6).
//!
//! `X.crc` has three lines: the CRC-32 of the new version, of the previous version, and of the first two lines (STO-2).
//! It is made durable before the renames, so it always covers the contents of both `X` and `X.bak`. If `X` cannot be
//! verified against `X.crc`, there are three cases:
//!
//! - `X.crc` is missing or torn, as in a directory that the Java broker wrote. `X` is accepted.
//! - `X` does not match, and `X.bak` is not the recorded previous version. The Java broker has replaced `X` and renamed
//!   the old one to `X.bak`, so `X` is accepted.
//! - `X` does not match, and `X.bak` is unchanged or missing. `X` is corrupt, and `X.bak` is used.
//!
//! If the server is killed before the renames, the newest version remains in `X.new` and `X` is the previous version.
//! If the Java broker then replaces `X`, the files look like the third case, except that `X.new` exists. `X` is then
//! accepted.
//!
//! A rejected file is saved as `X.rejected-CRC` before anything overwrites it, because it may be an operator's edit or a
//! restored backup.
//!
//! `checkpoint` and `timercheck` embed their own checksums and have no `.crc` file. [`Table`] lists all tables.

use std::io;
use std::path::{Path, PathBuf};

use skylark_core::text_encoding;
use skylark_store::Table;
use skylark_store::checkpoint::with_kept_format;

use super::fs::{self, File, FileSystem, ignore_not_found};
use super::kept::KeptFiles;

/// Returns the path of a table's file in the store directory `dir`.
pub fn path(dir: &Path, table: Table) -> PathBuf {
    dir.join(table.name())
}

/// File name suffix of a table's new version until it is renamed into place. It differs from the Java broker's `.tmp`,
/// so that the Java broker never overwrites the file.
const NEW: &str = ".new";

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// The content of a `.crc` file: the checksums of a table's newest and previous version. An empty table file does not
/// count as a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Checksums {
    new: u32,
    previous: u32,
}

impl Checksums {
    const LINE: usize = 9;

    fn encode(self) -> Vec<u8> {
        let lines = format!("{:08x}\n{:08x}\n", self.new, self.previous);
        format!("{lines}{:08x}\n", crc32fast::hash(lines.as_bytes())).into_bytes()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let line = |n: usize| {
            let digits = bytes.get(n * Self::LINE..)?.get(..Self::LINE - 1)?;
            u32::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
        };
        let decoded = Self { new: line(0)?, previous: line(1)? };
        (decoded.encode() == bytes).then_some(decoded)
    }

    fn matches(self, bytes: &[u8]) -> bool {
        [self.new, self.previous].contains(&crc32fast::hash(bytes))
    }
}

/// The contents of a table's files.
struct TableFiles {
    main: Option<Vec<u8>>,
    bak: Option<Vec<u8>>,
    /// The `.new` file: a version of the table that was written but never renamed into place.
    new: Option<Vec<u8>>,
    checksums: Option<Checksums>,
}

impl TableFiles {
    fn new<F: FileSystem>(files: &F, path: &Path) -> io::Result<Self> {
        let non_empty = |path: &Path| {
            Ok::<_, io::Error>(ignore_not_found(fs::read(files, path))?.filter(|bytes| !bytes.is_empty()))
        };
        let checksums = ignore_not_found(fs::read(files, &with_suffix(path, ".crc")))?;
        Ok(Self {
            main: non_empty(path)?,
            bak: non_empty(&with_suffix(path, ".bak"))?,
            new: non_empty(&with_suffix(path, NEW))?,
            checksums: checksums.and_then(|bytes| Checksums::decode(&bytes)),
        })
    }

    /// Returns whether another program, such as a Java broker, has rewritten the table file since Skylark saved its
    /// checksums.
    fn is_replaced(&self) -> bool {
        let (Some(main), Some(bak), Some(checksums)) = (&self.main, &self.bak, self.checksums) else { return false };
        !checksums.matches(main) && (crc32fast::hash(bak) != checksums.previous || self.is_interrupted())
    }

    /// Returns whether the last write was interrupted before its rename, so the table's newest version is still in the
    /// `.new` file.
    fn is_interrupted(&self) -> bool {
        self.new.as_ref().zip(self.checksums).is_some_and(|(new, checksums)| crc32fast::hash(new) == checksums.new)
    }

    fn is_valid(&self, version: &[u8]) -> bool {
        self.is_replaced() || self.checksums.is_none_or(|checksums| checksums.matches(version))
    }
}

/// Atomically replaces a table's file.
pub fn write<F: FileSystem>(files: &F, dir: &Path, table: Table, bytes: &[u8]) -> io::Result<()> {
    let has_kept_format = table == Table::Checkpoint && KeptFiles(files, dir).is_used()?;
    let bytes = if has_kept_format { &with_kept_format(bytes) } else { bytes };
    let path = path(dir, table);
    let new = with_suffix(&path, NEW);
    let old = with_suffix(&path, ".bak");
    let existing = (!table.embeds_checksum()).then(|| TableFiles::new(files, &path)).transpose()?;
    fs::write(files, &new, bytes)?.sync_data()?;
    let mut back_up_main = true;
    if let Some(existing) = existing {
        // Never keep a corrupt file as the backup.
        back_up_main = existing.main.as_ref().is_some_and(|main| existing.is_valid(main));
        if !back_up_main && let Some(main) = &existing.main {
            // `read` has already saved and reported this file, unless it changed while the server was running.
            let copy = rejected_path(&path, main);
            if save_rejected(files, &path, &copy, main)? {
                let path = path.display();
                let copy = copy.display();
                tracing::warn!(
                    "{path} changed while the server was running and is being overwritten; the changed file was saved as {copy}. {}",
                    remedy(table)
                );
            }
        }
        let previous = if back_up_main {
            existing.main.as_ref()
        } else {
            existing.bak.as_ref().filter(|bak| existing.is_valid(bak))
        };
        let previous = previous.map_or(0, |bytes| crc32fast::hash(bytes));
        write_checksums(files, &path, Checksums { new: crc32fast::hash(bytes), previous })?;
    }
    if back_up_main {
        ignore_not_found(files.rename(&path, &old))?;
    }
    files.rename(&new, &path)?;
    path.parent().map_or(Ok(()), |dir| files.sync_dir(dir))
}

/// Returns the path at which to save a rejected version of the table file `path`. The name depends on the content, so
/// different versions get different files and a restart adds no duplicate.
fn rejected_path(path: &Path, version: &[u8]) -> PathBuf {
    with_suffix(path, &format!(".rejected-{:08x}", crc32fast::hash(version)))
}

/// Durably saves `version`, the content of the file `source`, as `copy`. Returns `false` if it was already saved.
fn save_rejected<F: FileSystem>(files: &F, source: &Path, copy: &Path, version: &[u8]) -> io::Result<bool> {
    if ignore_not_found(fs::read(files, copy))?.is_some_and(|saved| saved == version) {
        return Ok(false);
    }
    match fs::write(files, copy, version).and_then(|file| file.sync_data()) {
        // Renaming needs no space for the data.
        Err(error) if error.kind() == io::ErrorKind::StorageFull => files.rename(source, copy)?,
        result => result?,
    }
    copy.parent().map_or(Ok(()), |dir| files.sync_dir(dir))?;
    Ok(true)
}

/// Returns the instructions for loading a table from a file that the server did not write.
fn remedy(table: Table) -> String {
    let name = table.name();
    let delete = if table.embeds_checksum() { String::new() } else { format!(", delete {name}.crc") };
    format!("To load an edited file or a backup, stop the server, copy that file to {name}{delete} and restart")
}

fn write_checksums<F: FileSystem>(files: &F, path: &Path, checksums: Checksums) -> io::Result<()> {
    let new = with_suffix(path, ".crc.tmp");
    let name = with_suffix(path, ".crc");
    fs::write(files, &new, &checksums.encode())?.sync_data()?;
    files.rename(&new, &name)?;
    path.parent().map_or(Ok(()), |dir| files.sync_dir(dir))
}

/// Passes the table file's content and then its backup to `accept`, until `accept` returns `true`. Versions that fail
/// their checksum are skipped. Unusable versions are saved under a new name, unless the file system is read-only.
/// Returns a warning if the newest version was unusable.
pub fn read<F: FileSystem>(
    files: &F,
    dir: &Path,
    table: Table,
    mut accept: impl FnMut(&[u8]) -> bool,
) -> io::Result<Option<String>> {
    let path = path(dir, table);
    let mut stored = TableFiles::new(files, &path)?;
    stored.checksums = stored.checksums.filter(|_| !table.embeds_checksum());
    let mut problem = None;
    let mut accepted = None;
    let mut copies = Vec::new();
    for (source, version) in [(&path, &stored.main), (&with_suffix(&path, ".bak"), &stored.bak)] {
        let Some(version) = version else { continue };
        if !stored.is_valid(version) {
            problem = problem.or(Some("checksum mismatch"));
        } else if accept(version)
            || !table.embeds_checksum() && decode_edited(version).is_some_and(|text| accept(text.as_bytes()))
        {
            accepted = Some(version);
            break;
        } else {
            problem = problem.or(Some("invalid content"));
        }
        let copy = rejected_path(source, version);
        match save_rejected(files, source, &copy, version) {
            Ok(_) => copies.push(copy),
            Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => {}
            Err(error) => return Err(error),
        }
    }
    if let Some(version) = accepted
        && !table.embeds_checksum()
        && (stored.checksums.is_none() || stored.is_replaced() || stored.is_interrupted())
    {
        let previous = stored.bak.as_ref().map_or(0, |bak| crc32fast::hash(bak));
        match write_checksums(files, &path, Checksums { new: crc32fast::hash(version), previous }) {
            // The table is usable without its checksums, so ignore a full or read-only disk.
            Err(error) if !matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::ReadOnlyFilesystem) => {
                return Err(error);
            }
            _ => {}
        }
    }
    let outcome =
        if accepted.is_some() { "using the previous version" } else { "starting without the data in this file" };
    let saved = copies.first().map_or_default(|copy| format!(" The rejected file was saved as {}.", copy.display()));
    Ok(problem.map(|problem| format!("{}: {problem}; {outcome}.{saved} {}", path.display(), remedy(table))))
}

/// Returns whether the newest version of a table has been deleted, so that [`read`] finds an older one or none.
pub fn is_deleted<F: FileSystem>(files: &F, dir: &Path, table: Table) -> io::Result<bool> {
    let stored = TableFiles::new(files, &path(dir, table))?;
    let remaining = crc32fast::hash(stored.bak.as_deref().unwrap_or_default());
    Ok(stored.main.is_none() && !stored.is_interrupted() && stored.checksums.is_some_and(|it| it.new != remaining))
}

/// Decodes a file that an editor saved with a byte order mark or as UTF-16. Returns `None` if decoding changes nothing
/// or fails.
fn decode_edited(version: &[u8]) -> Option<String> {
    // No one edits the simulator's files in a browser, where the decoder's tables would enlarge the download.
    if cfg!(target_family = "wasm") {
        return None;
    }
    Some(text_encoding::decode_text(version))
        .filter(|text| text.as_bytes() != version && !text.contains(char::REPLACEMENT_CHARACTER))
}

/// Reads the checkpoint, or its backup if it is missing. The content is not verified here, because it embeds its own
/// checksum.
pub fn read_checkpoint<F: FileSystem>(files: &F, dir: &Path) -> io::Result<Option<Vec<u8>>> {
    let stored = TableFiles::new(files, &path(dir, Table::Checkpoint))?;
    Ok(stored.main.or(stored.bak))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::atomic::Ordering;

    use super::super::faulty::{Faulty, TempDir};
    use super::*;

    const TABLE: Table = Table::Topics;

    fn write_table(dir: &TempDir, bytes: &[u8]) {
        write(&Faulty::default(), &dir.0, TABLE, bytes).expect("write table");
    }

    /// Reads the topic table file. Returns the content that was loaded and any warning. The content `{` stands for
    /// malformed JSON and is rejected.
    fn read_table(dir: &TempDir) -> (Option<Vec<u8>>, Option<String>) {
        let mut accepted = None;
        let warning = read(&Faulty::default(), &dir.0, TABLE, |bytes| {
            let valid = bytes != b"{";
            accepted = valid.then(|| bytes.to_vec());
            valid
        });
        (accepted, warning.expect("readable"))
    }

    fn store_dir() -> (TempDir, PathBuf) {
        let dir = TempDir::new();
        fs::create_dir(dir.0.join("config")).expect("create directory");
        let path = path(&dir.0, TABLE);
        (dir, path)
    }

    /// Simulates a process kill at each file system call of a table write.
    ///
    /// Each iteration writes the contents "one" and "two" to a new table, and is killed while writing "three". It then
    /// calls `check` with the directory, the table's path, the index of the interrupted call, and whether the write
    /// completed.
    fn kill_at_each_call(check: impl Fn(&TempDir, &Path, u64, bool)) {
        let mut calls = 0;
        loop {
            let (dir, path) = store_dir();
            write_table(&dir, b"one");
            write_table(&dir, b"two");
            let faulty = Faulty::default();
            faulty.faults.calls_left.store(calls, Ordering::Relaxed);
            let done = write(&faulty, &dir.0, TABLE, b"three").is_ok();
            check(&dir, &path, calls, done);
            if done {
                break;
            }
            calls += 1;
        }
        assert!(calls > 8, "{calls} calls");
    }

    /// Replaces a table as the Java broker does.
    fn write_like_java(path: &Path, bytes: &[u8]) {
        if path.exists() {
            fs::rename(path, with_suffix(path, ".bak")).expect("rename");
        }
        fs::write(path, bytes).expect("write");
    }

    #[test]
    fn kill_during_write_leaves_a_valid_version() {
        // Upholds guarantees DUR-6 and STO-2.
        kill_at_each_call(|dir, path, calls, done| {
            let (accepted, warning) = read_table(dir);
            let accepted = accepted.expect("a version");
            assert!(
                if done { accepted == b"three" } else { accepted == b"two" || accepted == b"three" },
                "{calls}: {accepted:?}"
            );
            assert_eq!(warning, None, "{calls}");
            // Later writes work normally. If the next version is corrupt, a read falls back to the version that was
            // just accepted.
            write_table(dir, b"four");
            assert_eq!(read_table(dir), (Some(b"four".to_vec()), None));
            fs::write(path, b"fuor").expect("corrupt file");
            assert_eq!(read_table(dir).0, Some(accepted), "{calls}");
        });
    }

    #[test]
    fn java_write_after_a_kill_is_accepted() {
        kill_at_each_call(|dir, path, calls, _| {
            for saved in [&b"java"[..], b"java again"] {
                write_like_java(path, saved);
                assert_eq!(read_table(dir), (Some(saved.to_vec()), None), "{calls}");
                // `read_table` stored a new checksum for the Java broker's version, so it must detect later corruption.
                fs::write(path, b"jawa").expect("corrupt file");
                assert!(read_table(dir).1.is_some(), "{calls}");
                fs::write(path, saved).expect("restore");
            }
        });
    }

    #[test]
    fn deleted_file_differs_from_an_interrupted_write() {
        let (dir, path) = store_dir();
        let is_deleted = || is_deleted(&Faulty::default(), &dir.0, TABLE).expect("read the files");
        assert!(!is_deleted());
        write_table(&dir, b"one");
        write_table(&dir, b"two");
        assert!(!is_deleted());
        fs::rename(&path, with_suffix(&path, NEW)).expect("undo the last rename");
        assert!(!is_deleted());
        fs::remove_file(with_suffix(&path, NEW)).expect("remove the file");
        assert!(is_deleted());
    }

    #[test]
    fn corrupt_version_is_neither_read_nor_kept_as_backup() {
        // Upholds guarantee STO-2.
        let (dir, path) = store_dir();
        write_table(&dir, b"one");
        fs::write(&path, b"ono").expect("corrupt file");
        let (accepted, warning) = read_table(&dir);
        assert_eq!(accepted, None);
        assert!(warning.is_some_and(|warning| { warning.contains("topics.json: checksum mismatch; starting") }));
        write_table(&dir, b"two");
        assert!(!with_suffix(&path, ".bak").exists(), "a corrupt file must not become the backup");
        write_table(&dir, b"three");
        fs::write(&path, b"threa").expect("corrupt file");
        for _ in 0..2 {
            let (accepted, warning) = read_table(&dir);
            assert_eq!(accepted.as_deref(), Some(&b"two"[..]));
            assert!(warning.is_some_and(|warning| warning.contains("checksum mismatch; using the previous version")));
        }
        write_table(&dir, b"four");
        fs::write(with_suffix(&path, ".bak"), b"twa").expect("corrupt file");
        assert_eq!(read_table(&dir), (Some(b"four".to_vec()), None));
        fs::write(with_suffix(&path, ".crc"), b"00000000\n00000000\n00000000\n").expect("corrupt file");
        assert_eq!(read_table(&dir), (Some(b"four".to_vec()), None), "a torn .crc file is ignored");
    }

    #[test]
    fn rejected_file_is_saved_and_can_be_restored() {
        let (dir, path) = store_dir();
        write_table(&dir, b"one");
        write_table(&dir, b"two");
        // The first file fails its checksum. The second has no `.crc` file and is malformed.
        for (rejected, has_checksums) in [(&b"backup"[..], true), (b"{", false)] {
            fs::write(&path, rejected).expect("replace the file");
            if !has_checksums {
                fs::remove_file(with_suffix(&path, ".crc")).expect("delete the .crc file");
            }
            let warning = read_table(&dir).1.expect("a warning");
            let copy = rejected_path(&path, rejected);
            assert!(warning.contains(&format!("saved as {}.", copy.display())), "{warning}");
            assert!(warning.contains("to config/topics.json, delete config/topics.json.crc and restart"), "{warning}");
            write_table(&dir, b"three");
            write_table(&dir, b"four");
            assert_eq!(fs::read(copy).expect("the saved file"), rejected);
        }
        fs::copy(rejected_path(&path, b"backup"), &path).expect("copy the file back");
        fs::remove_file(with_suffix(&path, ".crc")).expect("delete the .crc file");
        assert_eq!(read_table(&dir), (Some(b"backup".to_vec()), None));
    }

    #[test]
    fn file_replaced_between_writes_is_saved() {
        let (dir, path) = store_dir();
        write_table(&dir, b"one");
        fs::write(&path, b"backup").expect("replace the file");
        write_table(&dir, b"two");
        assert_eq!(fs::read(rejected_path(&path, b"backup")).expect("the saved file"), b"backup");
    }

    #[test]
    fn hand_edited_table_is_accepted_in_any_encoding() {
        let (dir, path) = store_dir();
        let with_bom = "\u{feff}edited";
        for saved in [with_bom.as_bytes().to_vec(), with_bom.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
            write_table(&dir, b"before");
            fs::write(&path, saved).expect("edit");
            fs::remove_file(with_suffix(&path, ".crc")).expect("delete the .crc file");
            // Read twice. The first read writes a new `.crc` file, and the second read verifies it.
            for _ in 0..2 {
                let mut accepted = false;
                let warning = read(&Faulty::default(), &dir.0, TABLE, |bytes| {
                    accepted = bytes == b"edited";
                    accepted
                });
                assert!(accepted && warning.expect("readable").is_none());
            }
        }
    }

    #[test]
    fn java_written_table_is_accepted_and_checksummed() {
        let (dir, path) = store_dir();
        let java = |bytes: &[u8]| write_like_java(&path, bytes);
        let assert_protected = |bytes: &[u8]| {
            assert_eq!(read_table(&dir), (Some(bytes.to_vec()), None));
            let flipped: Vec<_> = bytes.iter().map(|b| b ^ 1).collect();
            fs::write(&path, flipped).expect("corrupt file");
            assert_ne!(read_table(&dir).0.as_deref(), Some(bytes));
            assert!(read_table(&dir).1.is_some());
            fs::write(&path, bytes).expect("restore");
        };
        java(b"only java");
        assert_protected(b"only java");
        write_table(&dir, b"one");
        write_table(&dir, b"two");
        java(b"java once");
        assert_protected(b"java once");
        java(b"java twice");
        java(b"java again");
        assert_protected(b"java again");
        java(b"{");
        let (accepted, warning) = read_table(&dir);
        assert_eq!(accepted.as_deref(), Some(&b"java again"[..]), "the Java broker was killed during its write");
        assert!(warning.is_some_and(|warning| warning.contains("invalid content; using the previous version")));
        fs::remove_file(&path).expect("remove");
        assert_eq!(
            read_table(&dir),
            (Some(b"java again".to_vec()), None),
            "the Java broker was killed before its write"
        );
    }
}
