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
    if let Ok(files) = std::fs::read_dir("/proc/self/fd") {
        add("process_open_fds", "gauge", "Number of open file descriptors", files.count().to_string());
    }
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    for (field, name, help) in [
        ("VmRSS:", "process_resident_memory_bytes", "Resident memory in bytes, including mapped files"),
        ("RssAnon:", "skylark_anonymous_memory_bytes", "Resident memory in bytes, excluding mapped files"),
    ] {
        let value =
            status.lines().find_map(|line| line.strip_prefix(field)?.trim().strip_suffix(" kB")?.parse::<u64>().ok());
        if let Some(kibibytes) = value {
            add(name, "gauge", help, (kibibytes * 1024).to_string());
        }
    }
    out
}
