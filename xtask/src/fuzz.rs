//! `cargo xtask fuzz`: coverage-guided fuzzing of the decoders and of a whole store directory.
//!
//! libFuzzer is compiled from its crate, and the coverage instrumentation is an LLVM pass that works on stable Rust.
//! The seed corpus is `tests/golden/corpus.txt`, with one input per line: the target name, a space, and the bytes in
//! hex. New inputs are saved under `target/fuzz`. `cargo xtask test` passes the seed inputs and mutations of them to
//! the same functions.

use crate::project::{Project, make_dir, stdout_of};
use anyhow::{Context, Result, bail};
use std::fs;
use std::path::Path;

/// Fuzz targets. `store_dir` is defined by the simulator, `token` in tests/tests/tokens, `grpc` and `http` in
/// the tests/decoders of their crates, and the others in tests/cluster/tests/formats/decoders.
const TARGETS: [&str; 14] = [
    "frames",
    "headers",
    "bodies",
    "records",
    "properties",
    "store",
    "index",
    "light",
    "kept",
    "sql",
    "store_dir",
    "token",
    "grpc",
    "http",
];

const COVERAGE: &str = "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares";

/// Fuzz one target, or all targets one after another.
#[derive(clap::Args)]
#[command(
    after_help = "Targets: frames, headers, bodies, records, properties, store, index, light, kept, sql, store_dir, token, grpc, http\n\nExamples:\n  cargo xtask fuzz\n  cargo xtask fuzz store_dir --minutes 30\n  cargo xtask fuzz store_dir --input target/fuzz/store_dir-crash-..."
)]
pub(crate) struct FuzzArgs {
    /// Target to fuzz (default: all).
    target: Option<String>,
    /// Minutes to fuzz each target.
    #[arg(long, default_value_t = 1)]
    minutes: u32,
    /// Run only this input file, to reproduce a failure.
    #[arg(long, requires = "target")]
    input: Option<std::path::PathBuf>,
}

pub(crate) fn run(project: &Project, args: &FuzzArgs) -> Result<()> {
    let selected: Vec<&str> =
        TARGETS.into_iter().filter(|name| args.target.as_deref().is_none_or(|target| target == *name)).collect();
    if selected.is_empty() {
        bail!(
            "unknown fuzz target `{}`; available targets: {}",
            args.target.as_deref().unwrap_or_default(),
            TARGETS.join(", ")
        );
    }
    let host = stdout_of("rustc", &["--print", "host-tuple"]).context("cannot get the host target from rustc")?;
    let dir = project.target.join("fuzz");
    make_dir(&dir)?;
    project.step("build the fuzz targets", || {
        let mut cargo = project.cargo();
        cargo.args(["build", "--quiet", "--locked", "--release", "--manifest-path", "tests/fuzz/Cargo.toml"]);
        // An explicit `--target` keeps RUSTFLAGS from applying to build scripts.
        cargo.args(["--target", host.trim()]).env("RUSTFLAGS", COVERAGE).env("CARGO_TARGET_DIR", &dir);
        project.run(&mut cargo)
    })?;
    let binary = dir.join(host.trim()).join("release/skylark-fuzz");
    for name in selected {
        let mut fuzz = project.command(&binary);
        fuzz.env("SKYLARK_FUZZ", name).arg(format!("-artifact_prefix={}/{name}-", dir.display()));
        if let Some(input) = &args.input {
            fuzz.arg(input);
        } else {
            let corpus = dir.join("corpus").join(name);
            write_seeds(&project.root.join("tests/golden/corpus.txt"), name, &corpus)?;
            let max_len = if name == "store_dir" { 400 } else { 4096 };
            fuzz.args([format!("-max_total_time={}", args.minutes * 60), format!("-max_len={max_len}")]);
            fuzz.arg("-print_final_stats=1").arg(corpus);
        }
        project.step(&format!("fuzz {name}"), || {
            project.run(&mut fuzz).with_context(|| {
                format!(
                    "the failing input is in {}; after fixing the bug, add the input to tests/golden/corpus.txt",
                    dir.display()
                )
            })
        })?;
    }
    Ok(())
}

/// Writes the seed inputs of the target `name` to the corpus directory `to`.
fn write_seeds(corpus: &Path, name: &str, to: &Path) -> Result<()> {
    make_dir(to)?;
    let text = fs::read_to_string(corpus).with_context(|| format!("cannot read {}", corpus.display()))?;
    let lines = text.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    for (number, hex) in lines.enumerate() {
        let byte = |at: usize| u8::from_str_radix(hex.get(at..at + 2).unwrap_or_default(), 16);
        let bytes: Vec<u8> =
            (0..hex.len()).step_by(2).map(byte).collect::<Result<_, _>>().context("invalid hex in the seed corpus")?;
        fs::write(to.join(format!("seed-{number}")), bytes)?;
    }
    Ok(())
}
