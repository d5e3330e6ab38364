//! A temporary directory for one test. It is deleted when the test passes, and kept when it fails so that the store and
//! the server's output can be inspected.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

static NEXT: AtomicU32 = AtomicU32::new(0);

/// Returns the directory of the Cargo profile that built the running executable. Cargo keeps its lock file there.
pub(crate) fn profile_dir() -> PathBuf {
    let exe = std::env::current_exe().expect("path of the current executable");
    exe.ancestors().find(|dir| dir.join(".cargo-lock").exists()).expect("executable is in a target directory").into()
}

/// Returns Cargo's target directory.
pub(crate) fn target_dir() -> PathBuf {
    profile_dir().parent().expect("a profile is in a target directory").into()
}

/// A temporary directory that is deleted on drop, unless the thread is panicking.
#[derive(Debug)]
pub struct TempDir {
    path: PathBuf,
    is_kept: AtomicBool,
}

impl TempDir {
    /// Creates an empty directory in the system's temporary directory.
    #[expect(clippy::new_without_default, reason = "creates a directory on disk")]
    pub fn new() -> Self {
        // Parallel tests exceed the default limit of 256 open files on macOS.
        _ = rlimit::increase_nofile_limit(u64::MAX);
        loop {
            let name = format!("skylark-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
            let path = std::env::temp_dir().join(name);
            match std::fs::create_dir(&path) {
                Ok(()) => return Self { path, is_kept: AtomicBool::new(false) },
                // An earlier process with the same id left this directory.
                Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
                Err(error) => panic!("cannot create {}: {error}", path.display()),
            }
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn join(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Prevents the deletion. Use this when a test fails and another thread may be the one that drops the directory.
    pub fn keep(&self) {
        self.is_kept.store(true, Ordering::Relaxed);
    }

    /// Returns the disk space allocated to the directory's contents, excluding holes in sparse files.
    pub fn disk_bytes(&self) -> u64 {
        fn allocated(path: &Path) -> u64 {
            use std::os::unix::fs::MetadataExt;
            let Ok(meta) = path.symlink_metadata() else { return 0 };
            let own = meta.blocks() * 512;
            if !meta.is_dir() {
                return own;
            }
            let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
            own + entries.map(|entry| allocated(&entry.path())).sum::<u64>()
        }
        allocated(&self.path)
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        if std::thread::panicking() || *self.is_kept.get_mut() {
            eprintln!("kept {} for inspection", self.path.display());
        } else {
            drop(std::fs::remove_dir_all(&self.path));
        }
    }
}
