//! Runs servers under the seccomp filters of the systemd unit that bf61be92 shipped, which upgraded hosts still use.
//!
//! That unit kills a server for any system call outside `@system-service`, and refuses sockets other than `AF_INET`,
//! `AF_INET6` and `AF_UNIX`. `system-service.txt` lists that group's calls in systemd 252, the version of Debian 12.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use crate::binary;

/// Spawns `command`, under the filters if it runs the binary under test and the host supports them.
pub fn spawn_confined(command: &mut Command) -> io::Result<Child> {
    if !must_confine(command.get_program().as_ref()) {
        return command.spawn();
    }
    // A filter applies to one thread, and to the processes that it starts.
    let spawn = || {
        drop(confine_thread());
        command.spawn()
    };
    std::thread::scope(|scope| scope.spawn(spawn).join().expect("spawn a process"))
}

/// Returns the launcher that applies the filters and then runs `program`, for a command that starts it indirectly.
pub(crate) fn launcher_for(program: &Path) -> Option<PathBuf> {
    must_confine(program).then(|| crate::server::build_output("confine"))
}

/// `SKYLARK_UNCONFINED` is for benchmarks, and for a `SKYLARK_BIN` that does not survive the filters.
fn must_confine(program: &Path) -> bool {
    std::env::var_os("SKYLARK_UNCONFINED").is_none() && program == binary()
}

/// Applies the filters to the calling thread. The error is the reason why the host does not support them.
#[cfg(target_os = "linux")]
pub fn confine_thread() -> Result<(), Box<dyn std::error::Error>> {
    use nix::libc::{AF_INET, AF_INET6, AF_UNIX, EAFNOSUPPORT, SYS_socket};
    use seccompiler::SeccompAction::{Allow, Errno, KillProcess};
    use seccompiler::{BpfProgram, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter, SeccompRule};

    let arch = std::env::consts::ARCH.try_into()?;
    let differs = |family| SeccompCondition::new(0, SeccompCmpArgLen::Dword, SeccompCmpOp::Ne, family as u64);
    let is_other_family = [AF_INET, AF_INET6, AF_UNIX].map(differs).into_iter().collect::<Result<_, _>>()?;
    let sockets = [(SYS_socket, vec![SeccompRule::new(is_other_family)?])].into();
    // The list also has the calls of other architectures.
    let names = include_str!("system-service.txt").split_whitespace();
    let calls = names.filter_map(|name| Some((name.parse::<syscalls::Sysno>().ok()?.id().into(), Vec::new())));
    // The second filter forbids the call that installs a filter.
    for filter in [
        SeccompFilter::new(sockets, Allow, Errno(EAFNOSUPPORT as u32), arch)?,
        SeccompFilter::new(calls.collect(), KillProcess, Allow, arch)?,
    ] {
        seccompiler::apply_filter(&BpfProgram::try_from(filter)?)?;
    }
    Ok(())
}

#[cfg(not(target_os = "linux"))]
pub fn confine_thread() -> Result<(), Box<dyn std::error::Error>> {
    Err("seccomp requires Linux".into())
}
