//! Carries the names of a store's users through an archive, which omits their secrets.
//!
//! A server that is restored without its users would otherwise create the initial user again, with a password that may have
//! been replaced (SEC-5). The names are the first member of the archive's topic table, which earlier releases ignore.

use std::fs;
use std::io;
use std::path::Path;

use skylark_core::auth::Users;
use skylark_core::wire::id::{base64, from_base64};

use crate::OsFileSystem;
use crate::fs::File as _;

const PREFIX: &str = r#"{"userNames":""#;
/// Lists the names in an imported store, one per line.
const FILE: &str = "skylark/exported-users";

/// Adds the names of `users` to the file of a topic table.
pub(super) fn add(topics: &mut Vec<u8>, users: &Users) {
    if let Some(members) = topics.strip_prefix(b"{").filter(|_| !users.is_empty()) {
        let names = base64(users.names().collect::<Vec<_>>().join("\n").as_bytes());
        *topics = [PREFIX.as_bytes(), names.as_bytes(), b"\",", members].concat();
    }
}

/// Removes and returns the text that [`add`] has added.
pub(super) fn take(topics: &mut Vec<u8>) -> Vec<u8> {
    let parts = str::from_utf8(topics).ok().and_then(|text| text.strip_prefix(PREFIX)?.split_once("\","));
    let Some((names, members)) = parts else { return Vec::new() };
    let names = from_base64(names).unwrap_or_default();
    *topics = ["{", members].concat().into_bytes();
    names
}

pub(super) fn save(dir: &Path, names: &[u8]) -> io::Result<()> {
    if names.is_empty() {
        return Ok(());
    }
    let path = dir.join(FILE);
    fs::create_dir_all(dir.join("skylark"))?;
    crate::fs::write(&OsFileSystem::default(), &path, names)?.sync_data()?;
    super::sync_parent_dir(&path)
}

/// Returns whether the store in `dir` was imported from one that had the user `name`.
pub fn contains(dir: &Path, name: &str) -> io::Result<bool> {
    let names = crate::fs::ignore_not_found(fs::read_to_string(dir.join(FILE)))?;
    Ok(names.is_some_and(|names| names.lines().any(|line| line == name)))
}
