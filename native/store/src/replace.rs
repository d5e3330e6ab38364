//! Replaces the store in a data directory from within that directory, which may be a mount point or the only writable one.
//!
//! The new store is built in a subdirectory, whose name records the progress:
//!
//! 1. `STAGED`: it is being built, or waits for [`commit`]. A start of the server deletes it.
//! 2. `COMMITTED`: the old store moves into it.
//! 3. `EMPTIED`: the new store moves out of it, and the old one becomes `replaced-N`.
//!
//! Invariant: [`finish`] runs before a server reads its store, and completes a committed replacement after any crash.

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use skylark_core::record::DelayLevels;
use skylark_core::wire::body::RaftMeta;
use skylark_store::Table;

use super::archive::{Imported, TransferError, import_with_users, read_users};
use super::dir::OpenError;
use super::disk_limit::DiskGuard;
use super::fs::{FileSystem, ignore_not_found};
use super::{OsFileSystem, io_error, read_table, tables};

const STAGED: &str = "restore.staged";
const COMMITTED: &str = "restore.committed";
const EMPTIED: &str = "restore.emptied";
const REPLACED: &str = "replaced";
/// The files and directories of a store. A data directory can have others, which stay.
const ENTRIES: [&str; 12] = [
    "abort",
    "checkpoint",
    "checkpoint.bak",
    "commitlog",
    "config",
    "consumequeue",
    "index",
    "kept",
    "namesrv",
    "skylark",
    "timerlog",
    "timerwheel",
];
/// Marks a store that has replaced the one of a running broker. It has the ID of that store's Raft group, or 0.
const PREDECESSOR: &str = "skylark/predecessor";
const TOKEN: &str = "skylark/token";

/// Builds a store from an archive, beside the one in `dir`.
pub fn stage(
    dir: &Path,
    input: &mut impl Read,
    users: Option<&[u8]>,
    delay_levels: DelayLevels,
    guard: DiskGuard,
    progress: impl FnMut(&str, u64, u64),
) -> Result<Imported, TransferError> {
    discard(dir).map_err(TransferError::Store)?;
    import_with_users(&dir.join(STAGED), input, users, delay_levels, guard, progress)
}

/// Stages a store that has only the current users, so that its server still accepts the operator.
pub fn stage_empty(dir: &Path) -> Result<(), TransferError> {
    let staged = dir.join(STAGED);
    let users = read_users(dir)?;
    let write = || {
        discard(dir)?;
        fs::create_dir_all(staged.join("config"))?;
        users.map_or(Ok(()), |users| tables::write(&OsFileSystem::default(), &staged, Table::Users, &users))
    };
    write().map_err(TransferError::Store)
}

/// Marks the staged store as the successor of a running broker's, which is a member of the Raft group `group_id` or of none.
pub fn succeed(dir: &Path, group_id: u64) -> io::Result<()> {
    let files = OsFileSystem::default();
    let staged = dir.join(STAGED);
    if !staged.exists() {
        return Err(io::Error::other("the broker has restarted since it received the backup; repeat the command"));
    }
    fs::create_dir_all(staged.join("skylark"))?;
    // A node that an interrupted restore has already emptied has no group.
    let group_id = Some(group_id).filter(|id| *id != 0).or_else(|| predecessor(dir)).unwrap_or(0);
    super::fs::write(&files, &staged.join(PREDECESSOR), format!("{group_id:x}\n").as_bytes())?;
    ignore_not_found(fs::copy(dir.join(TOKEN), staged.join(TOKEN))).map(drop)
}

/// Returns the group that [`succeed`] has recorded in a store.
pub fn predecessor(dir: &Path) -> Option<u64> {
    u64::from_str_radix(fs::read_to_string(dir.join(PREDECESSOR)).ok()?.trim(), 16).ok()
}

/// Decides that the staged store replaces the current one at the next [`finish`].
pub fn commit(dir: &Path) -> io::Result<()> {
    rename(dir, STAGED, COMMITTED)
}

/// Creates a store in a data directory that has none. `stage` must call [`stage`].
pub fn create(dir: &Path, stage: impl FnOnce() -> Result<Imported, TransferError>) -> Result<Imported, TransferError> {
    let is_new = !dir.exists();
    fs::create_dir_all(dir).map_err(TransferError::Store)?;
    let _lock = lock(dir)?;
    complete(dir).map_err(TransferError::Store)?;
    if ENTRIES.iter().any(|name| dir.join(name).exists()) {
        return Err(TransferError::NotEmpty(dir.into()));
    }
    let imported = stage().inspect_err(|_| drop(is_new.then(|| fs::remove_dir_all(dir))))?;
    commit(dir).and_then(|()| complete(dir)).map_err(TransferError::Store)?;
    Ok(imported)
}

/// Completes a committed replacement, and deletes any other staged store. The store must not be open. Returns the directory
/// that now has the old store.
pub fn finish(dir: &Path) -> Result<Option<PathBuf>, OpenError> {
    let mut entries = fs::read_dir(dir).into_iter().flatten().flatten();
    if !entries.any(|entry| entry.file_name().as_encoded_bytes().starts_with(b"restore.")) {
        return Ok(None);
    }
    let _lock = lock(dir)?;
    discard(dir).and_then(|()| complete(dir)).map_err(io_error("replace the store in", dir))
}

fn complete(dir: &Path) -> io::Result<Option<PathBuf>> {
    if dir.join(COMMITTED).exists() {
        let old = dir.join(COMMITTED).join(REPLACED);
        fs::create_dir_all(&old)?;
        move_store(dir, &old)?;
        OsFileSystem::default().sync_dir(&dir.join(COMMITTED))?;
        rename(dir, COMMITTED, EMPTIED)?;
    }
    let emptied = dir.join(EMPTIED);
    if !emptied.exists() {
        return Ok(None);
    }
    move_store(&emptied, dir)?;
    let has_old = ENTRIES.iter().any(|name| emptied.join(REPLACED).join(name).exists());
    let mut paths = (1..u32::MAX).map(|number| dir.join(format!("{REPLACED}-{number}")));
    let kept = paths.find(|path| !path.exists()).filter(|_| has_old);
    if let Some(kept) = &kept {
        fs::rename(emptied.join(REPLACED), kept)?;
        OsFileSystem::default().sync_dir(dir)?;
    }
    fs::remove_dir_all(emptied).map(|()| kept)
}

fn move_store(from: &Path, to: &Path) -> io::Result<()> {
    for name in ENTRIES {
        ignore_not_found(fs::rename(from.join(name), to.join(name)))?;
    }
    [to, from].into_iter().try_for_each(|dir| OsFileSystem::default().sync_dir(dir))
}

fn rename(dir: &Path, from: &str, to: &str) -> io::Result<()> {
    fs::rename(dir.join(from), dir.join(to)).and_then(|()| OsFileSystem::default().sync_dir(dir))
}

fn discard(dir: &Path) -> io::Result<()> {
    let names = [STAGED.into(), format!("{STAGED}.import")];
    names.iter().try_for_each(|name| ignore_not_found(fs::remove_dir_all(dir.join(name))).map(drop))
}

fn lock(dir: &Path) -> Result<<OsFileSystem as FileSystem>::Lock, OpenError> {
    let lock = OsFileSystem::default().lock(&dir.join("lock")).map_err(io_error("lock", dir))?;
    lock.ok_or_else(|| OpenError::InUse { dir: dir.to_owned(), pid: None })
}

/// Makes a stopped Raft node the only member of a new group, which inherits its log. The members of the former group cannot
/// join it with their stores, because the ID differs.
pub fn found_group(dir: &Path, node_id: u64) -> Result<(), OpenError> {
    let files = OsFileSystem::default();
    let _lock = lock(dir)?;
    let mut saved = RaftMeta::default();
    read_table(&files, dir, Table::Replica, |bytes| RaftMeta::decode(bytes).map(|meta| saved = meta).is_ok())?;
    saved.members.retain(|member| member.id == node_id);
    saved.members.iter_mut().for_each(|member| member.is_learner = false);
    // With the term 0, the node starts a new generation of terms, as it does on a restored backup.
    let meta = RaftMeta {
        group_id: RaftMeta::successor_id(saved.group_id, node_id),
        term: 0,
        vote: 0,
        min_vote_entry: (0, 0),
        has_lost_log: false,
        members_entry: (0, 0),
        ..saved
    };
    tables::write(&files, dir, Table::Replica, &meta.to_file()).map_err(io_error("save the Raft state in", dir))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faulty::TempDir;

    #[test]
    fn replacement_completes_from_every_state() {
        let old = ["commitlog/old", "config/old", "own.conf"];
        for (files, is_replaced) in [
            ("restore.staged/commitlog/new restore.staged.import/config/new", false),
            ("restore.committed/commitlog/new restore.committed/kept/new", true),
            ("restore.committed/commitlog/new restore.committed/kept/new restore.committed/replaced/abort", true),
        ] {
            let dir = TempDir::new();
            for path in old.into_iter().chain(files.split(' ')).map(|name| dir.0.join(name)) {
                fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(&path, "")).unwrap();
            }
            assert_eq!(finish(&dir.0).unwrap(), is_replaced.then(|| dir.0.join("replaced-1")));
            assert_eq!(finish(&dir.0).unwrap(), None);
            let expected = if is_replaced {
                &["commitlog/new", "kept/new", "own.conf", "replaced-1/commitlog/old", "replaced-1/config/old"][..]
            } else {
                &old
            };
            assert!(expected.iter().all(|name| dir.0.join(name).exists()), "{files}");
            assert_eq!(dir.0.join("config").exists(), !is_replaced);
            assert!([STAGED, COMMITTED, EMPTIED].iter().all(|name| !dir.0.join(name).exists()));
        }
    }

    #[test]
    fn half_moved_store_is_completed() {
        let dir = TempDir::new();
        for name in
            ["commitlog/new", "restore.emptied/config/new", "restore.emptied/replaced/config/old", "replaced-1/x"]
        {
            fs::create_dir_all(dir.0.join(name)).unwrap();
        }
        assert_eq!(finish(&dir.0).unwrap(), Some(dir.0.join("replaced-2")));
        assert!(["commitlog/new", "config/new", "replaced-2/config/old"].iter().all(|name| dir.0.join(name).exists()));
    }
}
