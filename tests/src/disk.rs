//! A small private ext4 file system on a loop device, for simulating power failures and a full disk.
//!
//! It is mounted in a new mount namespace of the calling thread, which the servers started by that thread inherit, so
//! the mount never outlives the test. Requires root, loop devices and `mkfs.ext4`. Without them, the test is skipped.

use crate::namespace::isolate_mounts;
use crate::{TempDir, skip};
use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::Command;

nix::ioctl_read!(
    /// `FS_IOC_SHUTDOWN`.
    shutdown,
    b'X',
    125,
    u32
);

/// `EXT4_GOING_FLAGS_NOLOGFLUSH`: discard everything that is not yet on disk.
const NO_LOG_FLUSH: u32 = 2;

/// A mounted test file system.
#[derive(Debug)]
pub struct Disk {
    image: PathBuf,
    mount_point: PathBuf,
}

impl Disk {
    /// Creates a file system of `bytes` bytes and mounts it at `store` in `dir`. If the host does not allow that,
    /// calls [`skip()`] and returns `None`.
    pub fn new(dir: &TempDir, bytes: u64) -> Option<Self> {
        let disk = Self::try_new(dir, bytes);
        disk.inspect_err(|reason| skip(&format!("cannot create a test file system: {reason}"))).ok()
    }

    fn try_new(dir: &TempDir, bytes: u64) -> Result<Self, String> {
        let disk = Self { image: dir.join("image"), mount_point: dir.join("store") };
        let file = File::create(&disk.image).and_then(|file| file.set_len(bytes));
        file.map_err(|error| format!("cannot create the image file: {error}"))?;
        run("mkfs.ext4", &["-q", "-F", "-E", "lazy_itable_init=0,nodiscard"], &[&disk.image])?;
        std::fs::create_dir(&disk.mount_point).map_err(|error| format!("cannot create the mount point: {error}"))?;
        isolate_mounts().map_err(|error| format!("cannot create a mount namespace: {error}"))?;
        disk.mount()?;
        Ok(disk)
    }

    /// Returns the mount point.
    pub fn path(&self) -> &Path {
        &self.mount_point
    }

    /// Simulates a power failure: unflushed data is lost, and all later writes fail.
    pub fn power_off(&self) {
        let root = File::open(&self.mount_point).expect("open the mount point");
        let mut flags = NO_LOG_FLUSH;
        // SAFETY: the ioctl reads one `u32` through a pointer that is valid for the duration of the call.
        unsafe { shutdown(root.as_raw_fd(), &raw mut flags) }.expect("shut down ext4");
    }

    /// Remounts the file system after a power failure. No process may be using it.
    pub fn power_on(&self) {
        let remounted = run("umount", &[], &[&self.mount_point]).and_then(|()| self.mount());
        remounted.unwrap_or_else(|reason| panic!("cannot remount the file system: {reason}"));
    }

    fn mount(&self) -> Result<(), String> {
        run("mount", &["-t", "ext4", "-o", "loop,noatime"], &[&self.image, &self.mount_point])
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if run("umount", &[], &[&self.mount_point]).is_err() {
            drop(run("umount", &["--lazy"], &[&self.mount_point]));
        }
    }
}

fn run(program: &str, options: &[&str], paths: &[&Path]) -> Result<(), String> {
    let output = Command::new(program).args(options).args(paths).output();
    let output = output.map_err(|error| format!("cannot run {program}: {error}"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    if output.status.success() { Ok(()) } else { Err(format!("{program}: {}", stderr.trim())) }
}
