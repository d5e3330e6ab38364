//! A NameServer's persistent tables: `config/kvConfig.json` and, if it manages its own users, `config/users.json`. The
//! directory may be shared with a broker, and the NameServer's users are then in the subdirectory `namesrv`.

use std::io;
use std::path::{Path, PathBuf};

use skylark_store::{StoreCompletion, StoreRequest, StoreRequestKind, Table};

use super::fs::FileSystem;
use super::{OpenError, OsFileSystem, dir, store_error, tables};

/// Reads and writes a NameServer's tables. No other NameServer can use the directory until this value is dropped.
#[derive(Debug)]
pub struct NamesrvStore {
    dir: PathBuf,
    users_dir: PathBuf,
    _lock: Option<<OsFileSystem as FileSystem>::Lock>,
}

impl NamesrvStore {
    /// Opens and locks a directory that is not shared with a broker, creating it if necessary.
    pub fn open(dir: &Path) -> Result<Self, OpenError> {
        let files = OsFileSystem::default();
        files.create_dir(dir).map_err(dir::io("create the directory", dir))?;
        let path = dir.join("lock");
        let lock = files.lock(&path).map_err(dir::io("lock", &path))?;
        let lock = lock.ok_or_else(|| OpenError::InUse { dir: dir.to_owned(), pid: None })?;
        Ok(Self { dir: dir.to_owned(), users_dir: dir.to_owned(), _lock: Some(lock) })
    }

    /// Uses the store directory of a broker in this process, without locking it. The broker holds the lock.
    pub fn shared(dir: &Path) -> Self {
        Self { dir: dir.to_owned(), users_dir: dir.join("namesrv"), _lock: None }
    }

    fn dir_of(&self, table: Table) -> &Path {
        if table == Table::Users { &self.users_dir } else { &self.dir }
    }

    /// Passes the table file's content and then its backup to `accept`, until `accept` returns `true`. Returns a
    /// warning if the newest version is corrupt.
    pub fn read(&self, table: Table, accept: impl FnMut(&[u8]) -> bool) -> Result<Option<String>, OpenError> {
        super::read_table(&OsFileSystem::default(), self.dir_of(table), table, accept)
    }

    /// Executes a table write, the only request that a NameServer issues.
    pub fn execute(&self, request: StoreRequest) -> StoreCompletion {
        let StoreRequest::WriteTable { table, bytes } = request else {
            unreachable!("a NameServer only writes tables")
        };
        let put = || {
            let files = OsFileSystem::default();
            files.create_dir(&self.dir_of(table).join("config"))?;
            tables::write(&files, self.dir_of(table), table, &bytes)
        };
        StoreCompletion::Stored {
            kind: StoreRequestKind::WriteTable(table),
            result: put().map(|()| None).map_err(|error: io::Error| store_error(&error)),
        }
    }
}
