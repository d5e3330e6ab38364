//! `cargo xtask sim`: builds the simulator (tests/sim) with optimizations and all assertions, and runs it as a command,
//! a suite or a soak test.
//!
//! The simulator defines its own options. Its wasm build runs in Node.js without imports and must produce the same
//! trace hashes as the native build (SIM-1).

use crate::build_web::{self, Quality};
use crate::node::Node;
use crate::project::{Project, copy_file, hash_files, make_dir};
use crate::tools::{self, Tool};
use anyhow::{Result, bail};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Number of seeds, and simulated minutes per seed, for comparing the wasm and native builds.
const WASM_COMPARISON: (u64, u64) = (10, 5);

/// Commands for the interactive simulator (the Lab) that kill the Raft leader, then let the cluster elect a new one and
/// recover. The second cluster has an edge that goes offline and catches up.
const LAB_SCRIPT: &str = "begin 7 brokers 1 members 3
advance 20000
send 0 20 0
advance 3000
kill 1 60000 0
advance 20000
send 0 5 0
advance 3000
no command
settle
begin 7 edges 1 brokers 1 consumers 1
advance 5000
rate 20
offline
advance 10000
online
settle
";

/// Run the deterministic cluster simulator. `cargo xtask sim --help` lists its options.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct SimArgs {
    /// Arguments for the simulator.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<String>,
}

pub(crate) fn run(project: &Project, args: &SimArgs) -> Result<()> {
    simulate(project, &args.args.iter().map(String::as_str).collect::<Vec<_>>())
}

/// The Cargo profile of the simulator, and of the server in all tests but the release tier's.
pub(crate) const PROFILE: &str = "checked";

/// Returns a cargo command for [`PROFILE`]. All builds enable the same features, so that they share core.
fn cargo(project: &Project, subcommand: &str) -> Command {
    let mut cargo = project.cargo();
    cargo.args([subcommand, "--quiet", "--profile", PROFILE, "--package=skylark-sim"]);
    cargo.arg("--features=skylark-sim/planted").env_remove("SKYLARK_WWW");
    cargo
}

/// Builds the binary `skylark` or `skylark-sim` and returns its path.
pub(crate) fn build_checked(project: &Project, name: &str) -> Result<PathBuf> {
    // The simulator's users parse its output, so this step prints nothing.
    project.run(cargo(project, "build").args(["--package=skylark", "--bin", name]))?;
    Ok(project.target.join(PROFILE).join(name))
}

/// Runs the simulator with `args`.
pub(crate) fn simulate(project: &Project, args: &[&str]) -> Result<()> {
    // Returning memory to the system between seeds takes a tenth of the time.
    project.run(project.command(build_checked(project, "skylark-sim")?).args(args).env("MIMALLOC_PURGE_DELAY", "-1"))
}

/// Runs the simulator's own tests, optionally with the detection of every planted bug.
pub(crate) fn run_tests(project: &Project, planted_bugs: bool) -> Result<()> {
    let targets: &[&str] = if planted_bugs { &[] } else { &["--lib", "--bins", "--test=guarantees"] };
    project.run(cargo(project, "test").args(targets))
}

/// Runs the seeds of the `sim` suite. With `--marks`, they must together reach every required coverage point, which a
/// `few` seeds cannot.
pub(crate) fn run_seeds(project: &Project, few: bool) -> Result<()> {
    let runs: &[&str] = if few {
        &[
            "--seeds 130 --minutes 5",
            "--storms --seeds 8 --minutes 5",
            "--drills --seeds 12 --minutes 5",
            "--edge --seeds 50",
        ]
    } else {
        &[
            "--seeds 240 --minutes 10 --marks",
            "--storms --seeds 20 --minutes 5",
            "--drills --seeds 30 --minutes 5",
            "--edge --seeds 100 --marks",
        ]
    };
    runs.iter().try_for_each(|args| project.step(args, || simulate(project, &args.split(' ').collect::<Vec<_>>())))
}

/// Builds the simulator as a wasm module, for the playground and for the comparison with the native build.
pub(crate) fn build_wasm(project: &Project, quality: Quality) -> Result<()> {
    tools::ensure(project, &[Tool::Wasm])?;
    // With the features of the package's development module, the two builds share the core crates.
    let development = ["--features=skylark-core/small,skylark-broker/grpc", "--", "-Cstrip=symbols"];
    let config = build_web::read_config(project)?;
    let llvm_args = format!("-Cllvm-args={}", config.llvm_args);
    let options: &[&str] = if quality == Quality::Release { &["--", &llvm_args] } else { &development };
    let compiled = build_web::compile(project, quality, "skylark-sim", "the Lab", options)?;
    let module = wasm_module(project, quality);
    make_dir(&project.web_target().join("lab"))?;
    if quality == Quality::Development {
        return copy_file(&compiled, &module);
    }
    let inputs = hash_files(&[&compiled, &project.root.join("wasm-pack.toml")])?;
    project.step_if_changed("optimize the Lab", &module, inputs, || {
        Node::set_up(project)?.optimize(project, &config.wasm_opt, &compiled, &module)
    })
}

/// Returns the path of the module that [`build_wasm`] makes.
pub(crate) fn wasm_module(project: &Project, quality: Quality) -> PathBuf {
    project.web_target().join(format!("lab/{}.wasm", quality.profile()))
}

/// Runs the same seeds in the wasm and native builds and compares their trace hashes. The wasm build has no light queue
/// workload.
pub(crate) fn compare_hashes(project: &Project, quality: Quality) -> Result<()> {
    let (seeds, minutes) = WASM_COMPARISON;
    let module = wasm_module(project, quality);
    let script = "const m = new WebAssembly.Module(require('fs').readFileSync(process.argv[1])); \
        if (WebAssembly.Module.imports(m).length) throw new Error('the module has imports'); \
        const { hash_of } = new WebAssembly.Instance(m, {}).exports; \
        for (let s = 0n; s < BigInt(process.argv[2]); s++) \
        console.log(s + ' ' + BigInt.asUintN(64, hash_of(s, BigInt(process.argv[3]))).toString(16).padStart(16, '0'));";
    let count = seeds.to_string();
    let seconds = (minutes * 60).to_string();
    let args = ["-e", script, &module.to_string_lossy(), &count, &seconds];
    let wasm_output = Project::output(project.command("node").args(args))?;
    let native = build_checked(project, "skylark-sim")?;
    let args = [
        "--hashes",
        "--light=0",
        "--operator=0",
        "--retentions=0",
        "--catalog=0",
        "--seeds",
        &count,
        "--minutes",
        &minutes.to_string(),
    ];
    let native_output = Project::output(project.command(&native).args(args))?;
    if wasm_output.trim() != native_output.trim() {
        bail!("SIM-1: wasm and native trace hashes differ\nwasm:\n{wasm_output}\nnative:\n{native_output}");
    }
    compare_lab_output(project, &module, &native)
}

/// Runs a fixed script of interactive simulator commands (`LAB_SCRIPT`) in the wasm and native builds, and compares
/// their output.
fn compare_lab_output(project: &Project, module: &Path, native: &Path) -> Result<()> {
    let script = "const { readFileSync } = require('fs'); \
        const { memory, resize_buffer, command } = new WebAssembly.Instance(new WebAssembly.Module(readFileSync(process.argv[1])), {}).exports; \
        for (const line of readFileSync(process.argv[2], 'utf8').trim().split('\\n')) { \
        const bytes = Buffer.from(line); const at = resize_buffer(bytes.length); new Uint8Array(memory.buffer).set(bytes, at); \
        const length = command(); const text = Buffer.from(memory.buffer, resize_buffer(Math.abs(length)), Math.abs(length)).toString(); \
        console.log(length < 0 ? text.replace(/^/gm, '! ') : text); }";
    let lines = project.target.join("lab.txt");
    std::fs::write(&lines, LAB_SCRIPT)?;
    let wasm_output = Project::output(project.command("node").args(["-e", script]).arg(module).arg(&lines))?;
    let mut command = project.command(native);
    let output = command.arg("--lab").stdin(std::fs::File::open(&lines)?).output()?;
    let native_output = String::from_utf8_lossy(&output.stdout);
    if native_output.lines().count() < LAB_SCRIPT.lines().count() || wasm_output.trim() != native_output.trim() {
        bail!("SIM-1: wasm and native Lab output differs\nwasm:\n{wasm_output}\nnative:\n{native_output}");
    }
    Ok(())
}
