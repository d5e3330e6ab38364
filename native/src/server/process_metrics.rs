//! Process metrics, using the names of the standard Prometheus client libraries where they exist.

use std::fmt::Write as _;

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;

/// Renders the process metrics and the connection count in Prometheus text format. Omits metrics that the OS does not
/// provide.
pub(crate) fn metrics(connections: usize) -> String {
    let mut out = String::new();
    let mut add = |name: &str, kind: &str, help: &str, value: String| {
        // Writing to memory cannot fail.
        let _ = writeln!(out, "# HELP {name} {help}.\n# TYPE {name} {kind}\n{name} {value}");
    };
    add("skylark_connections", "gauge", "Number of open connections", connections.to_string());
    if let Ok(usage) = getrusage(UsageWho::RUSAGE_SELF) {
        let micros = (usage.user_time() + usage.system_time()).num_microseconds();
        let seconds = format!("{}.{:06}", micros / 1_000_000, micros % 1_000_000);
        add("process_cpu_seconds_total", "counter", "Total user and system CPU time in seconds", seconds);
    }
    if let Ok(files) = std::fs::read_dir(if cfg!(target_os = "linux") { "/proc/self/fd" } else { "/dev/fd" }) {
        add("process_open_fds", "gauge", "Number of open file descriptors", files.count().to_string());
    }
    let [resident, anonymous] = memory_bytes();
    for (bytes, name, help) in [
        (resident, "process_resident_memory_bytes", "Resident memory in bytes, including mapped files"),
        (anonymous, "skylark_anonymous_memory_bytes", "Resident memory in bytes, excluding mapped files"),
    ] {
        if let Some(bytes) = bytes {
            add(name, "gauge", help, bytes.to_string());
        }
    }
    out
}

/// Returns the resident memory with and without mapped files.
#[cfg(not(target_os = "macos"))]
fn memory_bytes() -> [Option<usize>; 2] {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    ["VmRSS:", "RssAnon:"].map(|field| {
        let kibibytes = status.lines().find_map(|line| line.strip_prefix(field)?.trim().strip_suffix(" kB"))?;
        Some(kibibytes.parse::<usize>().ok()? * 1024)
    })
}

#[cfg(target_os = "macos")]
fn memory_bytes() -> [Option<usize>; 2] {
    [memory_stats::memory_stats().map(|stats| stats.physical_mem), None]
}
