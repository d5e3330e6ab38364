//! Identifies the errors that mean that the host has run out of a resource other than disk space.

use std::{fmt, io};

/// A resource that was missing to open or create a file. The failed call wrote nothing, so a retry is safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    ProcessDescriptors,
    SystemDescriptors,
    Inodes,
}

impl Shortage {
    /// Returns the shortage that a file system attached to `error`.
    pub fn of(error: &io::Error) -> Option<Self> {
        error.get_ref()?.downcast_ref().copied()
    }

    /// Returns the cause and the remedy.
    pub fn message(self) -> &'static str {
        match self {
            Self::ProcessDescriptors => {
                "the server has run out of file descriptors; raise its open file limit (ulimit -n)"
            }
            Self::SystemDescriptors => "the host has run out of file descriptors; raise its limit (fs.file-max)",
            Self::Inodes => "the disk has run out of inodes (df -i); delete unneeded files from it",
        }
    }
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.message())
    }
}

impl std::error::Error for Shortage {}
