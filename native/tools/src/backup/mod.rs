//! Backups of a whole cluster: `skylark backup` downloads them, and `skylark restore` reads them.
//!
//! A backup file is an LZ4 frame with block checksums. Its content is:
//!
//! ```text
//! header  "SKYBACKUP" | version u32
//! entry   kind u8 | length u32 | payload
//!   1 manifest  a [`Manifest`] as JSON
//!   2 users     a broker's encrypted `users.json`, or nothing if it has no users
//!   3 store     the next part of the broker's store archive
//!   4 end       the warnings of the broker's export, one per line
//! ```
//!
//! All integers are big-endian. The manifest comes first. Each of its brokers follows in order, with one entry of kind 2,
//! several of kind 3 and one of kind 4.
//!
//! A broker responds to `GET /backup` with its own entries. If its export fails, the last one has kind 5 and the reason.

pub(crate) mod create;
pub mod file;
pub mod http;
pub mod restore;

use std::io::{self, Read, Write};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use lz4_flex::frame::{BlockSize, FrameDecoder, FrameEncoder, FrameInfo};
use serde::{Deserialize, Serialize};
use skylark_core::catalog::seal;
use skylark_core::wire::sign::Secret;

/// The largest part of a store archive in one entry, in bytes.
pub const MAX_PART: usize = 1 << 20;

const MAGIC: &[u8; 9] = b"SKYBACKUP";
const VERSION: u32 = 1;
const HEAD_LEN: usize = 5;
/// The largest payload that a reader accepts, in bytes. It exceeds the largest table of users.
const MAX_PAYLOAD: usize = 256 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Manifest = 1,
    Users = 2,
    Store = 3,
    End = 4,
    Failure = 5,
}

impl Kind {
    /// Returns the bytes of an entry of this kind.
    pub fn entry(self, payload: &[u8]) -> Vec<u8> {
        [&self.head(payload)[..], payload].concat()
    }

    fn head(self, payload: &[u8]) -> [u8; HEAD_LEN] {
        let [a, b, c, d] = (payload.len() as u32).to_be_bytes();
        [self as u8, a, b, c, d]
    }

    /// Returns the kind of an entry and the length of its payload.
    fn parse_head([kind, len @ ..]: [u8; HEAD_LEN]) -> io::Result<(Self, usize)> {
        let kinds = [Self::Manifest, Self::Users, Self::Store, Self::End, Self::Failure];
        let kind = kinds.into_iter().find(|known| *known as u8 == kind);
        let len = Some(u32::from_be_bytes(len) as usize).filter(|len| *len <= MAX_PAYLOAD);
        kind.zip(len).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Manifest {
    /// The start of the backup, in Unix milliseconds.
    started_at: i64,
    brokers: Vec<BrokerInfo>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BrokerInfo {
    pub name: String,
    pub is_raft: bool,
}

/// Encrypts a broker's `users.json` with a key from the cluster's inner secret.
pub fn seal_users(inner: &Secret, users: Vec<u8>) -> Vec<u8> {
    seal::seal(Some(&users_key(inner)), users)
}

/// Returns `None` if the users were encrypted with another secret.
fn open_users(inner: &Secret, sealed: &[u8]) -> Option<Vec<u8>> {
    seal::open(Some(&users_key(inner)), sealed)
}

fn users_key(inner: &Secret) -> Secret {
    Secret::new(BASE64_STANDARD.encode(inner.derive::<32>("backup key", &[])))
}

struct BackupWriter<W: Write>(FrameEncoder<W>);

impl<W: Write> BackupWriter<W> {
    fn new(out: W, manifest: &Manifest) -> io::Result<Self> {
        let info = FrameInfo::new().block_size(BlockSize::Max1MB).block_checksums(true);
        let mut writer = Self(FrameEncoder::with_frame_info(info, out));
        writer.0.write_all(&[&MAGIC[..], &VERSION.to_be_bytes()].concat())?;
        writer.write(Kind::Manifest, &serde_json::to_vec(manifest)?)?;
        Ok(writer)
    }

    fn write(&mut self, kind: Kind, payload: &[u8]) -> io::Result<()> {
        self.0.write_all(&kind.head(payload))?;
        self.0.write_all(payload)
    }

    fn finish(self) -> io::Result<W> {
        Ok(self.0.finish()?)
    }
}

/// Reads a backup file. As a [`Read`], it returns the store archive of the current broker.
///
/// Each error is a phrase without a subject, so the caller must put the file's name before it.
struct BackupReader<R: Read> {
    input: FrameDecoder<R>,
    part: io::Cursor<Vec<u8>>,
    /// The warnings of the current broker's export, once its store has ended.
    warnings: Option<String>,
}

impl<R: Read> BackupReader<R> {
    fn new(input: R) -> io::Result<(Self, Manifest)> {
        let mut reader = Self { input: FrameDecoder::new(input), part: io::Cursor::default(), warnings: None };
        let mut header = [0; MAGIC.len() + 4];
        let result = reader.input.read_exact(&mut header);
        match header.strip_prefix(MAGIC) {
            Some(version) if version == VERSION.to_be_bytes() => {}
            Some(_) => return Err(io::Error::other("has the format of a newer Skylark version; use that version")),
            None => {
                return Err(match result {
                    Err(error) if error.raw_os_error().is_some() || error.kind() == io::ErrorKind::UnexpectedEof => {
                        describe(error)
                    }
                    _ => io::Error::other(
                        "is not a file of `skylark backup`, or its start is corrupt; for a file of `skylark store export`, \
                         use `skylark store import`",
                    ),
                });
            }
        }
        let manifest = serde_json::from_slice(&reader.expect(Kind::Manifest)?).map_err(|_| corrupt())?;
        Ok((reader, manifest))
    }

    /// Starts the next broker, and returns its encrypted users. The previous store must have been read to its end.
    fn next_broker(&mut self) -> io::Result<Vec<u8>> {
        self.warnings = None;
        self.expect(Kind::Users)
    }

    fn expect(&mut self, expected: Kind) -> io::Result<Vec<u8>> {
        let (kind, payload) = self.next_entry()?;
        if kind == expected { Ok(payload) } else { Err(corrupt()) }
    }

    fn next_entry(&mut self) -> io::Result<(Kind, Vec<u8>)> {
        let mut head = [0; HEAD_LEN];
        self.input.read_exact(&mut head).map_err(describe)?;
        let (kind, len) = Kind::parse_head(head).map_err(describe)?;
        let mut payload = vec![0; len];
        self.input.read_exact(&mut payload).map_err(describe)?;
        Ok((kind, payload))
    }
}

impl<R: Read> Read for BackupReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.warnings.is_none() && self.part.position() == self.part.get_ref().len() as u64 {
            match self.next_entry()? {
                (Kind::Store, part) => self.part = io::Cursor::new(part),
                (Kind::End, text) => self.warnings = Some(String::from_utf8_lossy(&text).into()),
                _ => return Err(corrupt()),
            }
        }
        self.part.read(buffer)
    }
}

fn corrupt() -> io::Error {
    io::Error::other("is corrupt; copy it again, or use another backup")
}

fn describe(error: io::Error) -> io::Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => io::Error::other("is incomplete; copy it again, or use another backup"),
        io::ErrorKind::InvalidData | io::ErrorKind::InvalidInput => corrupt(),
        _ => io::Error::other(format!("cannot be read: {error}")),
    }
}

#[cfg(test)]
mod tests;
