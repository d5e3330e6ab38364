//! Chooses the directory of each topic's ConsumeQueue files.
//!
//! A topic's directory has the topic's name, as in Apache RocketMQ. On a case-insensitive file system, that name may
//! refer to the directory of another topic. The later topic then uses `case.<mask>/<topic>`, where the mask encodes
//! which of its letters are uppercase. No topic name contains a period.
//!
//! Invariants:
//! - No two topics share a directory. If they did under an earlier release, the queue files do not match the
//!   checkpoint's digest, so recovery rebuilds them.
//! - A topic keeps its directory when the store moves to a case-sensitive file system.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use skylark_store::is_valid_topic;

use super::fs::{self, FileSystem, ignore_not_found};

const PREFIX: &str = "case.";

/// The existing directories, relative to `consumequeue`, by lowercase topic name and then by topic name.
#[derive(Debug, Default)]
pub struct TopicDirs(BTreeMap<String, BTreeMap<String, PathBuf>>);

impl TopicDirs {
    /// Lists the topic directories under `root`.
    pub fn load<F: FileSystem>(files: &F, root: &Path) -> io::Result<Self> {
        let mut dirs = Self::default();
        let entries = fs::list(files, root)?;
        for entry in entries.iter().filter(|entry| entry.is_dir && is_valid_topic(&entry.name)) {
            dirs.insert(&entry.name, PathBuf::from(&entry.name));
        }
        for parent in entries.iter().filter(|entry| entry.is_dir && entry.name.starts_with(PREFIX)) {
            for entry in fs::list(files, &root.join(&parent.name))? {
                let dir = masked_dir(&entry.name);
                if entry.is_dir && is_valid_topic(&entry.name) && dir.starts_with(&parent.name) {
                    dirs.insert(&entry.name, dir);
                }
            }
        }
        Ok(dirs)
    }

    /// Returns each topic that has a directory, with that directory.
    pub fn all(&self) -> impl Iterator<Item = (&String, &PathBuf)> {
        self.0.values().flatten()
    }

    pub fn get(&self, topic: &str) -> Option<&PathBuf> {
        self.0.get(&topic.to_ascii_lowercase())?.get(topic)
    }

    /// Creates the directory of `topic` if it has none.
    pub fn create<F: FileSystem>(&mut self, files: &F, root: &Path, topic: &str) -> io::Result<()> {
        if self.get(topic).is_none() {
            let dir = self.resolve(files, root, topic)?;
            files.create_dir(&root.join(&dir))?;
            self.insert(topic, dir);
        }
        Ok(())
    }

    /// Returns the directory that `topic` has, or that it would get now.
    pub fn resolve<F: FileSystem>(&self, files: &F, root: &Path, topic: &str) -> io::Result<PathBuf> {
        if let Some(dir) = self.get(topic) {
            return Ok(dir.clone());
        }
        if !is_valid_topic(topic) {
            let message = format!("topic {topic:?} is not a valid directory name");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        let is_taken = self.0.contains_key(&topic.to_ascii_lowercase())
            && ignore_not_found(files.list(&root.join(topic)))?.is_some();
        Ok(if is_taken { masked_dir(topic) } else { topic.into() })
    }

    /// Records that the directory of `topic` was removed.
    pub fn on_removed(&mut self, topic: &str) {
        let key = topic.to_ascii_lowercase();
        let Some(topics) = self.0.get_mut(&key) else { return };
        topics.remove(topic);
        if topics.is_empty() {
            self.0.remove(&key);
        }
    }

    fn insert(&mut self, topic: &str, dir: PathBuf) {
        self.0.entry(topic.to_ascii_lowercase()).or_default().insert(topic.to_owned(), dir);
    }
}

/// Returns `case.<mask>/<topic>`, with one hexadecimal digit for every four characters. The mask is a separate
/// directory, because a topic name can already have the maximum length of a file name.
fn masked_dir(topic: &str) -> PathBuf {
    let bits = |chunk: &[u8]| chunk.iter().fold(0, |bits, byte| bits << 1 | u32::from(byte.is_ascii_uppercase()));
    let mask: String = topic.as_bytes().chunks(4).filter_map(|chunk| char::from_digit(bits(chunk), 16)).collect();
    format!("{PREFIX}{mask}/{topic}").into()
}
