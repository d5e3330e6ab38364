//! The system calls for Linux namespaces. On other systems they fail, so the tests that need them are skipped.

pub(crate) use platform::{bind_mount, enter_network, isolate_mounts, mount_tmpfs};

#[cfg(target_os = "linux")]
mod platform {
    use std::fs::File;
    use std::io::Result;

    use nix::mount::{MsFlags, mount};
    use nix::sched::{CloneFlags, setns, unshare};

    const NONE: Option<&str> = None;

    /// Moves the calling thread into a private mount namespace.
    pub fn isolate_mounts() -> Result<()> {
        unshare(CloneFlags::CLONE_NEWNS)?;
        Ok(mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_PRIVATE, NONE)?)
    }

    pub fn mount_tmpfs(dir: &str) -> Result<()> {
        Ok(mount(Some("tmpfs"), dir, Some("tmpfs"), MsFlags::empty(), NONE)?)
    }

    pub fn bind_mount(source: &str, target: &str) -> Result<()> {
        Ok(mount(Some(source), target, NONE, MsFlags::MS_BIND, NONE)?)
    }

    pub fn enter_network(namespace: &File) -> Result<()> {
        Ok(setns(namespace, CloneFlags::CLONE_NEWNET)?)
    }
}

#[cfg(not(target_os = "linux"))]
mod platform {
    use std::fs::File;
    use std::io::{ErrorKind, Result};

    pub fn isolate_mounts() -> Result<()> {
        Err(ErrorKind::Unsupported.into())
    }

    pub fn mount_tmpfs(_: &str) -> Result<()> {
        Err(ErrorKind::Unsupported.into())
    }

    pub fn bind_mount(_: &str, _: &str) -> Result<()> {
        Err(ErrorKind::Unsupported.into())
    }

    pub fn enter_network(_: &File) -> Result<()> {
        Err(ErrorKind::Unsupported.into())
    }
}
