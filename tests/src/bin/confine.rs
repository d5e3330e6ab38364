//! `confine PROGRAM [ARGUMENT...]` runs a program under the systemd unit's seccomp filters, if the host supports them.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

fn main() -> std::io::Result<()> {
    let mut arguments = std::env::args_os().skip(1);
    let program = arguments.next().ok_or_else(|| std::io::Error::other("usage: confine PROGRAM [ARGUMENT...]"))?;
    drop(skylark_tests::confine_thread());
    Err(Command::new(program).args(arguments).exec())
}
