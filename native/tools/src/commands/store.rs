//! `skylark store`: exports, imports and verifies a store. Only `export --online` works on a store that a broker is
//! using.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use clap::{Args, Subcommand};
use skylark_core::record::DelayLevels;
use skylark_file_store::archive::{Exported, Imported, TransferError, export, export_online, import, sync_parent_dir};
use skylark_file_store::disk_limit::DiskGuard;
use skylark_file_store::verify::{VerifyReport, verify};
use skylark_file_store::{self as store, OpenError, OsFileSystem};
use skylark_store::archive::ArchiveError;

use crate::args::paths;
use crate::shutdown::{ShutdownSignal, wait_for_forced_stop};
use crate::terminal::{CommandError, escape, pluralize};

/// Options for `skylark store`.
#[derive(Debug, Args)]
#[command(
    arg_required_else_help = true,
    after_help = "Examples:\n  skylark store export --dir ./data backup.skylark\n  skylark store import --dir ./copy backup.skylark\n  skylark store verify --dir ./copy"
)]
pub struct StoreCommand {
    #[command(subcommand)]
    command: StoreAction,
}

#[derive(Debug, Subcommand)]
enum StoreAction {
    /// Export a store to a single archive file, which the playground can also import.
    #[command(after_help = "Example:\n  skylark store export --dir ./data backup.skylark")]
    Export {
        #[command(flatten)]
        store_dir: DirArg,
        #[command(flatten)]
        delay: DelayLevelArg,
        /// Export the store of a running broker, without modifying it. In a Raft group, use the leader's store.
        #[arg(long)]
        online: bool,
        /// Export even if the archive nearly fills the store's disk. Move it away before you start the broker.
        #[arg(long, conflicts_with = "online")]
        force: bool,
        /// Archive file to create; must not exist.
        #[arg(value_parser = paths::parser())]
        file: PathBuf,
    },
    /// Create a store from an archive file that was written by `skylark store export` or the playground.
    #[command(after_help = "Example:\n  skylark store import --dir ./copy backup.skylark")]
    Import {
        #[command(flatten)]
        store_dir: DirArg,
        #[command(flatten)]
        delay: DelayLevelArg,
        /// Import even if the store nearly fills its disk. Any broker on that disk may then delete unread messages.
        #[arg(long)]
        force: bool,
        /// Archive file to import.
        #[arg(value_parser = paths::parser())]
        file: PathBuf,
    },
    /// Check every record, queue, table and index file for corruption, without modifying the store. Exits with code 1
    /// if any is found.
    #[command(after_help = "Example:\n  skylark store verify --dir ./data")]
    Verify {
        #[command(flatten)]
        store_dir: DirArg,
    },
}

#[derive(Debug, Args)]
struct DirArg {
    /// Store directory; must not be in use by a broker, except for `export --online`.
    #[arg(long, value_name = "DIR", value_parser = paths::parser())]
    dir: PathBuf,
}

#[derive(Debug, Args)]
struct DelayLevelArg {
    /// The broker's messageDelayLevel setting, if it is not the default. Needed to compute delivery times when queues
    /// are rebuilt.
    #[arg(long, value_name = "LEVELS", value_parser = DelayLevels::parse)]
    message_delay_level: Option<DelayLevels>,
}

impl StoreCommand {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        if let StoreAction::Export { file, .. } = &self.command {
            tokio::spawn(remove_on_signal(ShutdownSignal::install()?, partial_path(file)));
        } else if let StoreAction::Import { .. } = &self.command {
            tokio::spawn(cancel_import_on_signal(ShutdownSignal::install()?));
        }
        let work = || match self.command {
            StoreAction::Export { store_dir, delay, online, force, file } => {
                let guard = if force { DiskGuard::default() } else { DiskGuard::for_export(&store_dir.dir, &file) };
                export_to(&store_dir.dir, delay, online, &file, guard)
            }
            StoreAction::Import { store_dir, delay, force, file } => {
                let guard = if force { DiskGuard::default() } else { DiskGuard::for_import(&store_dir.dir) };
                import_from(&store_dir.dir, delay, &file, guard)
            }
            StoreAction::Verify { store_dir } => verify_in(&store_dir.dir),
        };
        tokio::task::spawn_blocking(work).await?
    }
}

/// Waits for a signal, then removes the incomplete archive and exits.
pub(crate) async fn remove_on_signal(mut signal: ShutdownSignal, partial: PathBuf) {
    signal.wait().await;
    let _ = fs::remove_file(partial);
    eprint_line!("skylark: the export was interrupted");
    std::process::exit(1);
}

static IS_IMPORT_CANCELED: AtomicBool = AtomicBool::new(false);

/// Makes the import's next read fail after a signal, so that the import removes its staging directory.
pub(crate) async fn cancel_import_on_signal(mut signal: ShutdownSignal) {
    signal.wait().await;
    IS_IMPORT_CANCELED.store(true, Ordering::Relaxed);
    eprint_line!("stopping the import; press Ctrl-C again to exit without removing its files");
    if wait_for_forced_stop().await.is_ok() {
        std::process::exit(1);
    }
}

pub(crate) struct Cancelable<R>(pub(crate) R);

impl<R: io::Read> io::Read for Cancelable<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if IS_IMPORT_CANCELED.load(Ordering::Relaxed) {
            return Err(io::Error::other("the import was interrupted"));
        }
        self.0.read(buffer)
    }
}

/// Returns the name that an archive has until it is complete.
pub(crate) fn partial_path(path: &Path) -> PathBuf {
    path.with_added_extension("part")
}

/// Returns a function that returns `true` once per second, starting after the first second.
pub(crate) fn each_second() -> impl FnMut() -> bool {
    let started = Instant::now();
    let mut last = 0;
    move || {
        let seconds = started.elapsed().as_secs();
        std::mem::replace(&mut last, seconds) < seconds
    }
}

/// Returns a callback that prints progress to stderr.
pub(crate) fn progress_reporter() -> impl FnMut(&str, u64, u64) {
    let mut is_due = each_second();
    move |phase, done, total| {
        if is_due() {
            eprint_line!("{phase}: {} of {} MiB of the commit log", done >> 20, total >> 20);
        }
    }
}

fn require_store(dir: &Path) -> Result<(), CommandError> {
    if ["commitlog", "consumequeue"].iter().any(|name| dir.join(name).is_dir()) {
        return Ok(());
    }
    Err(CommandError::Usage(format!("no store found in {}; pass a store directory to --dir", dir.display())))
}

fn export_to(
    dir: &Path,
    delay: DelayLevelArg,
    online: bool,
    path: &Path,
    guard: DiskGuard,
) -> Result<(), CommandError> {
    require_store(dir)?;
    if path.exists() {
        let message = format!("{} already exists; remove it or choose another file name", path.display());
        return Err(CommandError::Usage(message));
    }
    let mut report = progress_reporter();
    let store = if online { None } else { Some(open_for_export(dir, delay, &mut report)?) };
    let temp_path = partial_path(path);
    let write = || {
        let mut out = io::BufWriter::new(File::create(&temp_path).map_err(TransferError::File)?);
        let progress = |done, total| report("exporting", done, total);
        let exported = match &store {
            Some(store) => export(store, &mut out, guard, progress)?,
            None => export_online(dir, &mut out, guard, progress)?,
        };
        let file = out.into_inner().map_err(|error| TransferError::File(error.into_error()))?;
        file.sync_all().map_err(TransferError::File)?;
        fs::rename(&temp_path, path).and_then(|()| sync_parent_dir(path)).map_err(TransferError::File)?;
        Ok((exported, file.metadata().map_err(TransferError::File)?.len()))
    };
    let result: Result<_, TransferError> = write();
    if result.is_err() {
        let _ = fs::remove_file(&temp_path);
    }
    if let Some(store) = store {
        store.backend.close()?;
    }
    let (Exported { log, warnings }, size) = result?;
    crate::terminal::print_line(&format!("exported {log} bytes of commit log to {} ({size} bytes)", path.display()));
    if warnings.is_empty() {
        return Ok(());
    }
    for line in warnings {
        eprint_line!("{}", escape::line(&line));
    }
    Err(CommandError::Failed(
        "the store has corrupt data, which was left out of the archive; everything else was exported".into(),
    ))
}

/// Locks and recovers the store in `dir`.
fn open_for_export(
    dir: &Path,
    delay: DelayLevelArg,
    report: &mut impl FnMut(&str, u64, u64),
) -> Result<store::OpenedStore<OsFileSystem>, CommandError> {
    let delay_levels = delay.message_delay_level.unwrap_or_default();
    let options = store::Options { delay_levels, ..store::Options::default() };
    let opened = store::open(OsFileSystem::default(), dir, options, |p| report("opening", p.scanned, p.total));
    if let Err(OpenError::InUse { .. }) = opened {
        eprint_line!("to export the store of a running broker, pass --online");
    }
    let store = opened?;
    for line in store::recovery_warnings(&store.recovered) {
        eprint_line!("{}", escape::line(&line));
    }
    Ok(store)
}

fn import_from(dir: &Path, delay: DelayLevelArg, path: &Path, guard: DiskGuard) -> Result<(), CommandError> {
    let mut file = File::open(path).map(Cancelable).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => CommandError::Usage(format!("file not found: {}", path.display())),
        _ => CommandError::Failed(format!("cannot read {}: {error}", path.display())),
    })?;
    let guard = match path.metadata() {
        Ok(archive) if archive.is_file() => guard.with_archive_len(archive.len()),
        _ => guard,
    };
    let levels = delay.message_delay_level.unwrap_or_default();
    let Imported { messages, log, warnings, broker_name, had_users } =
        import(dir, &mut file, levels, guard, progress_reporter()).map_err(|error| match error {
            TransferError::Archive(error @ ArchiveError::NotAnArchive) => CommandError::Failed(format!(
                "{} {error}. For a file of `skylark backup`, use `skylark restore`",
                path.display()
            )),
            TransferError::Archive(error) => CommandError::Failed(format!("{} {error}", path.display())),
            other => other.into(),
        })?;
    for line in warnings {
        eprint_line!("{}", escape::line(&line));
    }
    crate::terminal::print_line(&format!(
        "imported {} ({log} bytes of commit log) into {}",
        pluralize(messages, "message"),
        dir.display()
    ));
    if had_users {
        let users = dir.join("config/users.json");
        eprint_line!("the archive has no users; copy their file to {} before you start the broker", users.display());
    }
    let advice = match broker_name {
        Some(name) => format!("start the broker with --name {name}, the name that its clients and bridges know"),
        None => "start the broker with the name that it had before (--name), which its clients and bridges know".into(),
    };
    eprint_line!("{}", escape::line(&advice));
    Ok(())
}

fn verify_in(dir: &Path) -> Result<(), CommandError> {
    require_store(dir)?;
    let mut report = progress_reporter();
    let VerifyReport { messages, queues, log, notes, problems } =
        verify(OsFileSystem { read_only: true }, dir, |p| report("verifying", p.scanned, p.total))?;
    for line in notes.iter().chain(&problems) {
        writeln!(io::stdout(), "{}", escape::line(line))?;
    }
    crate::terminal::print_line(&format!(
        "checked {} in {} ({log} bytes of commit log)",
        pluralize(messages, "message"),
        pluralize(queues, "queue")
    ));
    match problems.len() {
        0 => Ok(()),
        1 => Err(CommandError::Failed("the store is corrupt: found 1 problem".into())),
        n => Err(CommandError::Failed(format!("the store is corrupt: found {n} problems"))),
    }
}
