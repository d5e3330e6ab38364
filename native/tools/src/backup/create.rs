//! `skylark backup`: downloads the store and the users of every master into one file.
//!
//! Invariant: a broker's part is current. That broker was the master of its name, in one Raft term, both before its export
//! started and afterward.

use std::fs::{self, File, TryLockError};
use std::io::{self, IsTerminal as _, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use skylark_admin::diagnosis::diagnose;
use skylark_admin::diagnosis::replication::RaftGroup;
use skylark_admin::diagnosis::survey::{self, ReplicaSet};
use skylark_admin::{CommandError as AdminError, Invocation};
use skylark_core::settings::format_size;
use skylark_file_store::archive::{FLUSH_BYTES, sync_parent_dir};
use skylark_file_store::disk_limit::DiskGuard;

use super::http::Client;
use super::{BackupWriter, BrokerInfo, Kind, Manifest};
use crate::args::cluster::ClusterArgs;
use crate::args::paths;
use crate::args::time::now_ms;
use crate::commands::status::probe::DEFAULT_TIMEOUT;
use crate::commands::store::{each_second, partial_path, remove_on_signal};
use crate::shutdown::ShutdownSignal;
use crate::terminal::{CommandError, escape, print_line};

/// The number of the cluster's problems that an error names.
const MAX_CAUSES: usize = 3;

/// Options for `skylark backup`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  skylark backup monday.backup\n  skylark backup - | ssh vault 'cat >monday.backup'"
)]
pub struct Backup {
    /// File to create, or `-` for standard output.
    #[arg(value_parser = paths::parser())]
    file: PathBuf,
    /// Continue even if the file nearly fills the disk of a broker's store.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// The master or Raft leader of one broker name.
#[derive(PartialEq, Eq)]
struct Source {
    broker: BrokerInfo,
    address: String,
    term: Option<u64>,
}

impl Source {
    fn of(set: &ReplicaSet) -> Option<Self> {
        let (master, details) = set.master()?;
        let group = RaftGroup::from_set(set);
        let broker = BrokerInfo { name: set.name.clone(), is_raft: details.is_raft() };
        let term = group.as_ref().and_then(|group| group.term);
        group.is_none_or(|group| group.has_quorum).then(|| Self { broker, address: master.address.clone(), term })
    }

    fn failure(&self, cause: impl std::fmt::Display) -> CommandError {
        CommandError::Failed(escape::line(&format!("cannot back up {} at {}: {cause}", self.broker.name, self.address)))
    }
}

impl Backup {
    pub(crate) async fn run(self) -> Result<(), CommandError> {
        let path = Some(&*self.file).filter(|path| *path != "-");
        match path {
            None if io::stdout().is_terminal() => {
                return Err(CommandError::Usage("standard output is a terminal; redirect it, or name a file".into()));
            }
            Some(path) if path.symlink_metadata().is_ok() => {
                let path = path.display();
                return Err(CommandError::Usage(format!("{path} already exists; remove it, or choose another name")));
            }
            _ => {}
        }
        let cmd = self.cluster.invocation(Some(DEFAULT_TIMEOUT))?;
        let client = Client::new(&self.cluster)?;
        let job = Job { sources: find_sources(&cmd).await?, cmd, client };
        let names = job.sources.iter().map(|source| &*source.broker.name).collect::<Vec<_>>().join(", ");
        let warnings = if let Some(path) = path {
            let file = create_partial(path)?;
            tokio::spawn(remove_on_signal(ShutdownSignal::install()?, partial_path(path)));
            let guard = if self.force { DiskGuard::default() } else { DiskGuard::for_file(path) };
            let warnings = job
                .write_file(path, GuardedFile { file, guard, len: 0 })
                .await
                .inspect_err(|_| drop(fs::remove_file(partial_path(path))))?;
            let size = format_size(path.metadata()?.len());
            print_line(&escape::line(&format!("Backed up {names} to {} ({size}).", path.display())));
            warnings
        } else {
            job.write(&mut io::stdout().lock()).await?
        };
        if !warnings.is_empty() {
            for warning in &warnings {
                eprint_line!("{}", escape::line(warning));
            }
            return Err(CommandError::Failed("a store has corrupt data; the backup has everything else".into()));
        }
        for source in &job.sources {
            if let Err(error) = job.client.confirm(&source.address).await {
                let warning =
                    format!("warning: {} has not recorded the time of this backup: {error}", source.broker.name);
                eprint_line!("{}", escape::line(&warning));
            }
        }
        Ok(())
    }
}

/// Opens the file that becomes `path` once it is complete. Reuses the file of a killed command.
fn create_partial(path: &Path) -> Result<File, CommandError> {
    let failed = |error| CommandError::Failed(format!("cannot write {}: {error}", path.display()));
    let file = File::options().create(true).append(true).open(partial_path(path)).map_err(failed)?;
    if matches!(file.try_lock(), Err(TryLockError::WouldBlock)) || path.exists() {
        return Err(failed(io::Error::other("another backup is writing it; choose another name")));
    }
    file.set_len(0).map(|()| file).map_err(failed)
}

/// Returns the master of every broker name that the cluster knows. Fails if one is missing.
async fn find_sources(cmd: &Invocation) -> Result<Vec<Source>, CommandError> {
    let survey = survey::collect(cmd, &[]).await;
    let sources: Option<Vec<_>> = survey.sets.iter().map(Source::of).collect();
    sources.filter(|sources| !sources.is_empty() && survey.missing_brokers().is_empty()).ok_or_else(|| {
        let problems = diagnose(&survey).problems;
        let is_denied = survey.namesrvs.iter().any(|it| it.brokers.as_ref().is_err_and(AdminError::is_denial))
            || survey
                .sets
                .iter()
                .flat_map(|set| &set.brokers)
                .any(|it| it.details.as_ref().is_err_and(AdminError::is_denial));
        let need = if is_denied { "a super user" } else { "the master or leader of every broker" };
        let causes: Vec<_> = problems.iter().take(MAX_CAUSES).map(|problem| &*problem.message).collect();
        CommandError::Failed(escape::line(&format!(
            "a backup needs {need}: {}; see `skylark status`",
            causes.join("; ")
        )))
    })
}

struct Job {
    cmd: Invocation,
    client: Client,
    sources: Vec<Source>,
}

impl Job {
    async fn write_file(&self, path: &Path, mut out: GuardedFile) -> Result<Vec<String>, CommandError> {
        let partial = partial_path(path);
        let failed = |error| CommandError::Failed(format!("cannot write {}: {error}", path.display()));
        let warnings = self.write(&mut out).await?;
        out.file.sync_all().and_then(|()| fs::rename(&partial, path)).map_err(failed)?;
        sync_parent_dir(path).map_err(failed)?;
        Ok(warnings)
    }

    /// Returns a warning for each corrupt item that a broker has skipped.
    async fn write(&self, out: &mut dyn Write) -> Result<Vec<String>, CommandError> {
        let failed = |error| CommandError::Failed(format!("cannot write the backup: {error}"));
        let brokers = self.sources.iter().map(|source| source.broker.clone()).collect();
        let mut writer = BackupWriter::new(out, &Manifest { started_at: now_ms(), brokers }).map_err(failed)?;
        let mut is_report_due = each_second();
        let mut warnings = Vec::new();
        for source in &self.sources {
            let name = &source.broker.name;
            let mut download = self.client.download(&source.address).await.map_err(|error| source.failure(error))?;
            let mut received = 0;
            loop {
                let (kind, payload) = download.next_entry().await.map_err(|error| source.failure(error))?;
                // The first part of an archive has the end of the exported log.
                if kind == Kind::Store && received == 0 {
                    self.check_current(source).await?;
                }
                writer.write(kind, &payload).map_err(failed)?;
                match kind {
                    Kind::Store => received += payload.len() as u64,
                    Kind::End => {
                        warnings.extend(String::from_utf8_lossy(&payload).lines().map(|it| format!("{name}: {it}")));
                        break;
                    }
                    _ => {}
                }
                if is_report_due() {
                    eprint_line!("{}: received {}", escape::line(name), format_size(received));
                }
            }
        }
        writer.finish().and_then(Write::flush).map_err(failed)?;
        Ok(warnings)
    }

    async fn check_current(&self, source: &Source) -> Result<(), CommandError> {
        let survey = survey::collect(&self.cmd, &[]).await;
        let is_current = survey.sets.iter().filter_map(Source::of).any(|current| current == *source);
        is_current
            .then_some(())
            .ok_or_else(|| source.failure("it is no longer the master or leader; repeat the command"))
    }
}

/// A file that does not fill the disk of a store.
struct GuardedFile {
    file: File,
    guard: DiskGuard,
    len: u64,
}

impl Write for GuardedFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.guard.check_growth(self.len, bytes.len() as u64).map_err(io::Error::other)?;
        if self.len / FLUSH_BYTES != (self.len + bytes.len() as u64) / FLUSH_BYTES {
            self.file.sync_data()?;
            skylark_file_store::evict(&self.file, self.len.saturating_sub(2 * FLUSH_BYTES)..self.len);
        }
        self.file.write(bytes).inspect(|written| self.len += *written as u64)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
