//! Reads a backup file, one broker after another.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use hyper::body::Bytes;
use skylark_core::config::BrokerConfig;
use skylark_core::settings::format_size;
use skylark_file_store::archive::{Imported, TransferError, read_through};
use skylark_file_store::disk_limit::DiskGuard;
use skylark_file_store::replace;
use tokio::sync::mpsc;

use super::{BackupReader, BrokerInfo, MAX_PART, open_users};
use crate::args::time::{format_timestamp, now_ms};
use crate::commands::scope::{print_notes, print_sentence};
use crate::commands::store::{Cancelable, cancel_import_on_signal, each_second, progress_reporter};
use crate::shutdown::ShutdownSignal;
use crate::terminal::table::format_age;
use crate::terminal::{CommandError, escape, pluralize};

/// An open backup. Its methods must get the brokers in the order of [`Self::select`].
pub struct BackupFile {
    path: PathBuf,
    reader: BackupReader<Cancelable<Box<dyn Read + Send>>>,
    brokers: Vec<BrokerInfo>,
    /// The number of brokers whose users have been read.
    started: usize,
    /// Has the inner credentials that decrypt the users, and the delay levels.
    config: BrokerConfig,
}

impl BackupFile {
    /// Opens a file, or standard input for `-`, and prints its age.
    pub fn open(path: &Path, config: BrokerConfig) -> Result<Self, CommandError> {
        let input: Box<dyn Read + Send> = if path == "-" {
            Box::new(io::stdin())
        } else {
            let failed = |error| CommandError::Usage(format!("cannot read {}: {error}", path.display()));
            Box::new(File::open(path).map_err(failed)?)
        };
        let (reader, manifest) = BackupReader::new(Cancelable(input)).map_err(|error| invalid(path, error))?;
        let file = Self { path: path.into(), reader, brokers: manifest.brokers, started: 0, config };
        let at = manifest.started_at;
        let age = format_age(now_ms(), at);
        print_sentence(&format!("This backup of {} started {age}, at {}.", file.names(), format_timestamp(at)));
        Ok(file)
    }

    pub fn names(&self) -> String {
        self.brokers.iter().map(|broker| &*broker.name).collect::<Vec<_>>().join(", ")
    }

    /// Returns the broker `name`, or all brokers.
    pub fn select(&self, name: Option<&str>) -> Result<Vec<BrokerInfo>, CommandError> {
        let selected: Vec<_> =
            self.brokers.iter().filter(|it| name.is_none_or(|name| it.name == name)).cloned().collect();
        let unknown = || CommandError::Usage(escape::line(&format!("pass --name with one of: {}", self.names())));
        if selected.is_empty() { Err(unknown()) } else { Ok(selected) }
    }

    pub fn verify(&mut self, broker: &BrokerInfo) -> Result<(), CommandError> {
        let sealed = self.seek(broker)?;
        let users = match () {
            () if sealed.is_empty() => "It has no users.",
            () if self.config.auth.inner.is_none() => "To check that you can decrypt its users, pass --config.",
            () => self.decrypt(&sealed).map(|_| "The inner credentials decrypt its users.")?,
        };
        let mut report = progress_reporter();
        let log = read_through(&mut self.reader, |done, total| report("verifying", done, total));
        let log = format_size(log.map_err(|error| self.transfer_error(error))?);
        self.print_export_warnings();
        print_sentence(&format!("The store of {} is intact, with {log} of commit log. {users}", broker.name));
        Ok(())
    }

    /// Creates a broker's store in a data directory that has none.
    pub async fn create_store(
        mut self,
        broker: &BrokerInfo,
        dir: &Path,
        is_forced: bool,
    ) -> Result<Self, CommandError> {
        let broker = broker.clone();
        let dir = dir.to_owned();
        tokio::task::spawn_blocking(move || self.import(&broker, &dir, is_forced).map(|()| self)).await?
    }

    /// Lets a shutdown signal end [`Self::create_store`], which then deletes its files.
    pub fn cancel_on_signal() -> Result<(), CommandError> {
        tokio::spawn(cancel_import_on_signal(ShutdownSignal::install()?));
        Ok(())
    }

    fn import(&mut self, broker: &BrokerInfo, dir: &Path, is_forced: bool) -> Result<(), CommandError> {
        let users = self.read_users(broker)?;
        let guard = if is_forced { DiskGuard::default() } else { DiskGuard::for_import(dir) };
        let levels = self.config.delay_levels.clone();
        let stage = || replace::stage(dir, &mut self.reader, users.as_deref(), levels, guard, progress_reporter());
        let Imported { messages, warnings, .. } = replace::create(dir, stage).map_err(|it| self.transfer_error(it))?;
        self.print_export_warnings();
        print_notes(warnings);
        let content = pluralize(messages, "message") + if users.is_some() { " and the users" } else { "" };
        print_sentence(&format!("Restored {content} of {} into {}.", broker.name, dir.display()));
        Ok(())
    }

    /// Returns a broker's decrypted `users.json`, if it has users. Its store follows.
    pub(super) fn read_users(&mut self, broker: &BrokerInfo) -> Result<Option<Vec<u8>>, CommandError> {
        let sealed = self.seek(broker)?;
        (!sealed.is_empty()).then(|| self.decrypt(&sealed)).transpose()
    }

    /// Sends the body of `PUT /store` for the current broker, until its end or until the receiver has gone.
    pub(super) fn send_store(&mut self, users: &[u8], chunks: &mpsc::Sender<Bytes>) -> Result<(), CommandError> {
        let mut chunk = [&(users.len() as u32).to_be_bytes()[..], users].concat();
        let mut is_report_due = each_second();
        let mut sent = 0;
        while !chunk.is_empty() && chunks.blocking_send(chunk.into()).is_ok() {
            chunk = Vec::with_capacity(MAX_PART);
            let result = (&mut self.reader).take(MAX_PART as u64).read_to_end(&mut chunk);
            sent += result.map_err(|error| invalid(&self.path, error))? as u64;
            if is_report_due() {
                print_notes(vec![format!("{}: sent {}", self.brokers[self.started - 1].name, format_size(sent))]);
            }
        }
        self.print_export_warnings();
        Ok(())
    }

    /// Skips to a broker, and returns its encrypted users.
    fn seek(&mut self, broker: &BrokerInfo) -> Result<Vec<u8>, CommandError> {
        loop {
            if self.started > 0 {
                io::copy(&mut self.reader, &mut io::sink()).map_err(|error| invalid(&self.path, error))?;
            }
            let sealed = self.reader.next_broker().map_err(|error| invalid(&self.path, error))?;
            self.started += 1;
            if self.brokers.get(self.started - 1) == Some(broker) {
                return Ok(sealed);
            }
        }
    }

    fn decrypt(&self, sealed: &[u8]) -> Result<Vec<u8>, CommandError> {
        let inner = self.config.auth.inner.as_ref();
        inner.and_then(|inner| open_users(&inner.secret, sealed)).ok_or_else(|| {
            let cause = if inner.is_some() { "other inner credentials" } else { "the inner credentials" };
            CommandError::Usage(format!(
                "the backup's users are encrypted with {cause}; pass --config with the file that had the cluster's \
                 innerClientAuthenticationCredentials at the time of the backup"
            ))
        })
    }

    fn transfer_error(&self, error: TransferError) -> CommandError {
        match error {
            TransferError::File(phrase) => invalid(&self.path, phrase),
            TransferError::Archive(phrase) => invalid(&self.path, phrase),
            error => error.into(),
        }
    }

    fn print_export_warnings(&self) {
        print_notes(self.reader.warnings.iter().flat_map(|text| text.lines()).map(Into::into).collect());
    }
}

fn invalid(path: &Path, phrase: impl std::fmt::Display) -> CommandError {
    let name = if path == "-" { "the input".into() } else { path.to_string_lossy() };
    CommandError::Failed(escape::line(&format!("{name} {phrase}")))
}
