//! Harness for the black-box tests: a server process, a raw remoting client, the official Java client, and a commit log
//! reader.
//!
//! This library does not use `skylark-core`, because an oracle that shares code with the system under test also shares
//! its bugs. Frames, records and checksums are reimplemented from the protocol description, as briefly as possible.
//!
//! The main types are [`Server`] (a `skylark up` process on free ports, in its own directory), [`Cluster`] (a
//! NameServer and its brokers) and [`Connection`]. The tests are in `tests/*.rs`, and each names the guarantees that it
//! verifies. Set `SKYLARK_SOAK=1` to run the long versions.
#![allow(clippy::missing_panics_doc, reason = "the harness reports failures by panicking")]

mod apache_proxy;
mod certificates;
mod cluster;
mod confine;
mod content;
mod dir;
mod disk;
pub mod grpc;
mod java;
mod link;
mod log;
mod manifest;
mod namespace;
mod network;
mod official_client;
mod random;
mod server;
mod skip;

pub use apache_proxy::{ApacheProxy, ApacheProxyOptions};
pub use certificates::write_certificates;
pub use cluster::{Cluster, ClusterBuilder, without_catalog};
pub use confine::{confine_thread, spawn_confined};
pub use content::{TAGS, body_of, key_of, tag_of};
pub use dir::TempDir;
pub use disk::Disk;
pub use java::{Java, JavaClient, JavaRun};
pub use link::{Connection, Frame, PullResult, Refusal, code, metrics, pull_code};
pub use log::{Record, parse_records, read_segments, scan_log};
pub use manifest::Manifest;
pub use network::Network;
pub use official_client::{GrpcClient, GrpcProgram};
pub use random::Random;
pub use server::{Flush, Options, Server, binary};
pub use skip::skip;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Returns whether soak mode is on (`SKYLARK_SOAK`).
pub fn soak() -> bool {
    std::env::var_os("SKYLARK_SOAK").is_some_and(|value| value != "0")
}

/// Returns whether the release tier is running (`SKYLARK_RELEASE_TIER`), in which tests run their complete matrices.
pub fn release_tier() -> bool {
    std::env::var_os("SKYLARK_RELEASE_TIER").is_some_and(|value| value != "0")
}

/// Returns `IP:PORT` with a port that stays reserved until this process exits, for a server that needs its address before
/// it starts or that restarts on it. Connections are refused while no server listens there.
///
/// The reservation is a socket that is bound but does not listen. Linux does not assign its port to a socket that binds
/// port 0 or that connects, but a listener that sets `SO_REUSEADDR` can bind it. Other systems would refuse that
/// listener, so there the port is released at once.
pub fn reserve_address(ip: &str) -> String {
    format!("{ip}:{}", reserve_port(&[ip]))
}

/// Like [`reserve_address`], but returns a port that is reserved on all of `ips`.
pub fn reserve_port(ips: &[&str]) -> u16 {
    let reserve = |port: u16, ip: &&str| {
        let socket = tokio::net::TcpSocket::new_v4()?;
        socket.bind(SocketAddr::new(ip.parse().expect("an IP address"), port))?;
        socket.set_reuseaddr(true)?;
        let port = socket.local_addr()?.port();
        if cfg!(target_os = "linux") {
            std::mem::forget(socket);
        }
        std::io::Result::Ok(port)
    };
    (0..100).find_map(|_| ips.iter().try_fold(0, reserve).ok()).expect("a free port")
}

/// Polls `ready` every 10 ms and returns its first value. Panics with `description` after `timeout`.
pub fn wait_for<T>(description: &str, timeout: Duration, mut ready: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + timeout;
    loop {
        if let Some(value) = ready() {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out after {timeout:?} waiting for {description}");
        std::thread::sleep(Duration::from_millis(10));
    }
}
