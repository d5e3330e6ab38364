//! Benchmarks that need a browser or Node.js. They measure the throughput of a broker in a browser tab, the throughput
//! of the npm client against a server, and the frame time of the playground's cluster simulator (the Lab).
//!
//! `bench.mjs` and `bench-playground.mjs` in tests/browser take the measurements. If Chromium or the built playground is
//! missing, this module prints a message and skips them.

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
    /// The load times of the playground and the costs of a tab's store, by name.
    pub figures: Vec<(String, f64)>,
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
    let values = run("bench.mjs", seconds);
    let rounds = if seconds < 1.0 { 1.0 } else { 3.0 };
    let figure = |v: &Value| Some((v["name"].as_str()?.into(), v["value"].as_f64()?));
    let figures = run("bench-playground.mjs", rounds).iter().filter_map(figure).collect();
    let rate = |v: &Value| {
        Some(Rate { name: v["name"].as_str()?.into(), skylark: v["rate"].as_f64()?, ceiling: v["ceiling"].as_f64()? })
    };
    let lab_frame_ms = values.iter().find_map(|v| v["frameMs"].as_f64()).expect("bench.mjs prints the frame time");
    Some(Measurements { rates: values.iter().filter_map(rate).collect(), lab_frame_ms, figures })
}

/// Returns the JSON lines that a script prints.
fn run(script: &str, argument: f64) -> Vec<Value> {
    let output = Command::new("node")
        .args([script, &argument.to_string()])
        .current_dir("browser")
        // `cargo xtask bench` sets this relative path for the build. A server would resolve it in the wrong directory.
        .env_remove("SKYLARK_WWW")
        .stderr(Stdio::inherit())
        .output()
        .expect("run node");
    assert!(output.status.success(), "{script} failed");
    let lines = String::from_utf8_lossy(&output.stdout);
    lines.lines().filter(|line| line.starts_with('{')).map(|line| serde_json::from_str(line).expect("JSON")).collect()
}
