//! Tries a server archive as a new user would: unpacks it outside the work tree, starts the server, sends and consumes a
//! message, and downloads the playground.
//!
//! The binary runs with an empty environment and listens only on loopback. Every wait has a timeout.

use super::cross;
use crate::play;
use crate::project::{Project, make_dir, remove_dir, sources};
use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, fs};

/// Maximum lifetime of each process, and of each download.
const TIMEOUT: Duration = Duration::from_mins(3);
const MESSAGE: &str = "one apple";

/// The line that `skylark up --json` prints when it is ready.
#[derive(Deserialize)]
struct Ready {
    namesrv: String,
}

/// Checks `archive`, whose binary is for `arch`. After a failure, the unpacked files remain for inspection.
pub(super) fn check(project: &Project, archive: &Path, arch: &str) -> Result<()> {
    let dir = env::temp_dir().join(format!("skylark-dist-{}-{arch}", std::process::id()));
    remove_dir(&dir)?;
    make_dir(&dir)?;
    project.run(project.command("tar").arg("-xzf").arg(archive).args(["--strip-components=1", "-C"]).arg(&dir))?;
    check_unpacked(&dir, arch, &play::www(project)).with_context(|| format!("see {}", dir.display()))?;
    remove_dir(&dir)
}

fn check_unpacked(dir: &Path, arch: &str, www: &Path) -> Result<()> {
    let binary = fs::read(dir.join("skylark")).context("the archive has no binary")?;
    ensure!(is_static(&binary) == Some(true), "the binary is not a statically linked 64-bit ELF file");

    let mut up = skylark(dir, arch);
    // With `--attached`, the server stops when its stdin closes, which also happens if this process is killed.
    up.args(["up", "--dir", "data", "--namesrv", "127.0.0.1:0", "--broker", "127.0.0.1:0", "--json", "--attached"]);
    up.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(fs::File::create(dir.join("server.log"))?);
    let mut server = up.spawn().context("cannot start the server")?;
    let mut stdout = BufReader::new(server.stdout.take().context("the server has no stdout")?);
    let used = use_server(&mut stdout, dir, arch, www);
    // `wait` closes stdin first.
    let status = server.wait()?;
    used?;
    ensure!(status.success(), "the server did not stop cleanly ({status})");
    Ok(())
}

fn use_server(stdout: &mut impl BufRead, dir: &Path, arch: &str, www: &Path) -> Result<()> {
    let mut line = String::new();
    stdout.read_line(&mut line)?;
    let Ready { namesrv } = serde_json::from_str(&line).context("the server did not become ready")?;
    let client = |args: &[&str]| Project::output(skylark(dir, arch).args(args).args(["--namesrv", &namesrv]));
    client(&["produce", "hello", MESSAGE])?;
    let consumed = client(&["consume", "hello", "--from", "first", "--count", "1"])?;
    ensure!(consumed.trim_end().ends_with(MESSAGE), "sent `{MESSAGE}`, but consumed `{consumed}`");

    ensure!(download(&namesrv, "")? == fs::read(www.join("index.html"))?, "the server does not serve the playground");
    for file in sources(www)? {
        let path = file.strip_prefix(www)?.to_string_lossy();
        ensure!(download(&namesrv, &path)? == fs::read(&file)?, "the server's /{path} differs from the built file");
    }
    Ok(())
}

/// Returns a command that runs the unpacked binary, under an emulator if necessary.
fn skylark(dir: &Path, arch: &str) -> Command {
    let mut command = Command::new("timeout");
    command.current_dir(dir).env_clear().envs(env::var_os("PATH").map(|path| ("PATH", path)));
    command.args(["--foreground", "--signal=KILL", &TIMEOUT.as_secs().to_string()]);
    command.args(cross::emulator(arch)).arg("./skylark");
    command
}

/// Returns the body of `http://ADDRESS/PATH`.
fn download(address: &str, path: &str) -> Result<Vec<u8>> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(format!("GET /{path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n").as_bytes())?;
    let mut response = Vec::new();
    stream.read_to_end(&mut response).with_context(|| format!("cannot download /{path}"))?;
    let head = response.windows(4).position(|bytes| bytes == b"\r\n\r\n").context("invalid HTTP response")?;
    let body = response.split_off(head + 4);
    ensure!(response.starts_with(b"HTTP/1.1 200 "), "GET /{path}: {}", String::from_utf8_lossy(&response).trim());
    Ok(body)
}

/// Returns whether a 64-bit little-endian ELF file runs without a dynamic loader, or `None` for any other file.
fn is_static(elf: &[u8]) -> Option<bool> {
    const PT_INTERP: usize = 3;
    let number = |at: usize, len: usize| {
        Some(elf.get(at..at + len)?.iter().rev().fold(0, |value, byte| value << 8 | usize::from(*byte)))
    };
    elf.strip_prefix(b"\x7fELF\x02\x01")?;
    let table = number(0x20, 8)?;
    let entry_len = number(0x36, 2)?;
    let entries = number(0x38, 2)?;
    let types: Option<Vec<usize>> = (0..entries).map(|index| number(table + index * entry_len, 4)).collect();
    Some(!types?.contains(&PT_INTERP))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binary_with_a_dynamic_loader_is_not_static() {
        let mut elf = b"\x7fELF\x02\x01".to_vec();
        elf.resize(64 + 2 * 56, 0);
        elf[0x20] = 64;
        elf[0x36] = 56;
        elf[0x38] = 2;
        assert_eq!(is_static(&elf), Some(true));
        elf[64 + 56] = 3;
        assert_eq!(is_static(&elf), Some(false));
        assert_eq!(is_static(&elf[..100]), None);
        assert_eq!(is_static(b"#!/bin/sh\n"), None);
    }
}
