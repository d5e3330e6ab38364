//! `skylark restore`: creates a broker's store from a backup, or verifies the backup.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use skylark_core::config::BrokerConfig;
use skylark_core::settings::format_size;
use skylark_file_store::archive::{Imported, TransferError, import_with_users, read_through};
use skylark_file_store::disk_limit::DiskGuard;

use super::{BackupReader, BrokerInfo, open_users};
use crate::args::paths;
use crate::args::time::{format_timestamp, now_ms};
use crate::commands::store::{Cancelable, cancel_import_on_signal, progress_reporter};
use crate::shutdown::ShutdownSignal;
use crate::terminal::table::format_age;
use crate::terminal::{CommandError, escape, pluralize, print_line};

/// The options of `skylark restore`, without the broker's settings.
#[derive(Debug, Args)]
pub struct Restore {
    /// File that `skylark backup` wrote, or `-` for standard input.
    #[arg(value_parser = paths::parser())]
    file: PathBuf,
    /// Verify all brokers in the file, and write nothing.
    #[arg(long)]
    dry_run: bool,
    /// Restore even if the store nearly fills its disk.
    #[arg(long, conflicts_with = "dry_run")]
    force: bool,
}

type Reader = BackupReader<Cancelable<Box<dyn Read>>>;

impl Restore {
    /// Restores the broker with these settings. Unless `is_named`, a backup of one broker needs no matching name.
    pub async fn run(self, config: BrokerConfig, is_named: bool) -> Result<(), CommandError> {
        if !self.dry_run {
            tokio::spawn(cancel_import_on_signal(ShutdownSignal::install()?));
        }
        tokio::task::spawn_blocking(move || self.read(&config, is_named)).await?
    }

    fn read(&self, config: &BrokerConfig, is_named: bool) -> Result<(), CommandError> {
        let input: Box<dyn Read> = if self.file == *"-" {
            Box::new(io::stdin())
        } else {
            let failed = |error| CommandError::Usage(format!("cannot read {}: {error}", self.file.display()));
            Box::new(File::open(&self.file).map_err(failed)?)
        };
        let (mut reader, manifest) = BackupReader::new(Cancelable(input)).map_err(|error| self.invalid(error))?;
        let names = manifest.brokers.iter().map(|broker| &*broker.name).collect::<Vec<_>>().join(", ");
        let age = format_age(now_ms(), manifest.started_at);
        print(&format!("This backup of {names} started {age}, at {}.", format_timestamp(manifest.started_at)));
        if self.dry_run {
            return manifest.brokers.iter().try_for_each(|broker| self.verify(&mut reader, broker, config));
        }
        let is_only = manifest.brokers.len() == 1 && !is_named;
        let is_selected = |broker: &BrokerInfo| is_only || (is_named && broker.name == config.name);
        let index = manifest.brokers.iter().position(is_selected);
        let index =
            index.ok_or_else(|| CommandError::Usage(escape::line(&format!("pass --name with one of: {names}"))))?;
        for _ in 0..index {
            reader.next_broker().and_then(|_| io::copy(&mut reader, &mut io::sink())).map_err(|it| self.invalid(it))?;
        }
        self.restore(&mut reader, &manifest.brokers[index], config)
    }

    fn verify(&self, reader: &mut Reader, broker: &BrokerInfo, config: &BrokerConfig) -> Result<(), CommandError> {
        let sealed = reader.next_broker().map_err(|error| self.invalid(error))?;
        let users = match () {
            () if sealed.is_empty() => "It has no users.",
            () if config.auth.inner.is_none() => "To check that you can decrypt its users, pass --config.",
            () => decrypt(&sealed, config).map(|_| "The inner credentials decrypt its users.")?,
        };
        let mut report = progress_reporter();
        let log = read_through(reader, |done, total| report("verifying", done, total));
        let log = format_size(log.map_err(|error| self.transfer_error(error))?);
        print_export_warnings(reader);
        print(&format!("The store of {} is intact, with {log} of commit log. {users}", broker.name));
        Ok(())
    }

    fn restore(&self, reader: &mut Reader, broker: &BrokerInfo, config: &BrokerConfig) -> Result<(), CommandError> {
        let sealed = reader.next_broker().map_err(|error| self.invalid(error))?;
        let users = (!sealed.is_empty()).then(|| decrypt(&sealed, config)).transpose()?;
        let dir = Path::new(&config.store_dir);
        let guard = if self.force { DiskGuard::default() } else { DiskGuard::for_import(dir) };
        let levels = config.delay_levels.clone();
        let imported = import_with_users(dir, reader, users.as_deref(), levels, guard, progress_reporter());
        let Imported { messages, warnings, .. } = imported.map_err(|error| self.transfer_error(error))?;
        print_export_warnings(reader);
        for warning in &warnings {
            eprint_line!("{}", escape::line(warning));
        }
        let name = &broker.name;
        let content = pluralize(messages, "message") + if users.is_some() { " and the users" } else { "" };
        print(&format!("Restored {content} of {name} into {}.", dir.display()));
        let flag = if *name == config.name { String::new() } else { format!(", with --name {name}") };
        let replicas = if broker.is_raft { " as a Raft node, and its peers on empty directories" } else { "" };
        print(&format!("Next, start the broker on that directory{replicas}{flag}."));
        print("If a NameServer still knows its former store, add --take-over true to that start.");
        Ok(())
    }

    fn invalid(&self, phrase: impl std::fmt::Display) -> CommandError {
        let name = if self.file == *"-" { "the input".into() } else { self.file.to_string_lossy() };
        CommandError::Failed(escape::line(&format!("{name} {phrase}")))
    }

    fn transfer_error(&self, error: TransferError) -> CommandError {
        match error {
            TransferError::File(phrase) => self.invalid(phrase),
            TransferError::Archive(phrase) => self.invalid(phrase),
            error => error.into(),
        }
    }
}

fn decrypt(sealed: &[u8], config: &BrokerConfig) -> Result<Vec<u8>, CommandError> {
    let inner = config.auth.inner.as_ref();
    inner.and_then(|inner| open_users(&inner.secret, sealed)).ok_or_else(|| {
        let cause = if inner.is_some() { "other inner credentials" } else { "the inner credentials" };
        CommandError::Usage(format!(
            "the backup's users are encrypted with {cause}; pass --config with the file that had the cluster's \
             innerClientAuthenticationCredentials at the time of the backup"
        ))
    })
}

fn print_export_warnings(reader: &Reader) {
    reader.warnings.iter().flat_map(|text| text.lines()).for_each(|line| eprint_line!("{}", escape::line(line)));
}

fn print(sentence: &str) {
    print_line(&escape::line(sentence));
}
