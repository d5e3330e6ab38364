//! Benchmarks that need a browser or Node.js. They measure the throughput of a broker in a browser tab, the throughput
//! of the npm client against a server, and the frame time of the playground's cluster simulator (the Lab).
//!
//! `tests/browser/bench.mjs` takes the measurements. If Chromium or the built playground is missing, this module prints
//! a message and skips them.

use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

/// A throughput result, in messages per second.
pub struct Rate {
    pub name: String,
    pub skylark: f64,
    /// The baseline rate of the same JavaScript runtime without Skylark.
    pub ceiling: f64,
}

/// The results of one run of the browser benchmarks.
pub struct Measurements {
    pub rates: Vec<Rate>,
    /// The CPU time that the Lab's scripts use per frame with 200 nodes.
    pub lab_frame_ms: f64,
}

/// Runs the browser benchmarks. Returns `None` if a prerequisite is missing.
pub fn measure(seconds: f64) -> Option<Measurements> {
    let chromium = std::env::var("CHROMIUM").unwrap_or_else(|_| "/usr/bin/chromium".into());
    // `cargo xtask` runs this binary in its package directory.
    let required =
        [&*chromium, "../target/npm/skylark-mq/tab.js", "../target/www/index.html", "../node_modules"].map(Path::new);
    if let Some(missing) = required.iter().find(|path| !path.exists()) {
        eprintln!("\nskipped: {} not found; install Chromium and run `cargo xtask build-page`", missing.display());
        return None;
    }
    let output = Command::new("node")
        // Node 20 provides WebSocket only with this flag.
        .args(["--experimental-websocket", "bench.mjs"])
        .arg(seconds.to_string())
        .current_dir("browser")
        .stderr(Stdio::inherit())
        .output()
        .expect("run node");
    assert!(output.status.success(), "bench.mjs failed");
    let lines = String::from_utf8_lossy(&output.stdout).into_owned();
    let lines = lines.lines().filter(|line| line.starts_with('{'));
    let values: Vec<Value> = lines.map(|line| serde_json::from_str(line).expect("bench.mjs prints JSON")).collect();
    let rate = |v: &Value| {
        Some(Rate { name: v["name"].as_str()?.into(), skylark: v["rate"].as_f64()?, ceiling: v["ceiling"].as_f64()? })
    };
    let lab_frame_ms = values.iter().find_map(|v| v["frameMs"].as_f64()).expect("bench.mjs prints the frame time");
    Some(Measurements { rates: values.iter().filter_map(rate).collect(), lab_frame_ms })
}
