//! The test suites. The tests live next to the code that they cover; this table defines how each suite runs and what
//! it needs.

use super::skips::SkipLog;
use super::{Build, Builds, Tier, basic, nextest};
use crate::native::{self, TestBinary};
use crate::project::{Project, make_dir};
use crate::tools::{self, Tool};
use crate::wasm_target::{self, TARGET};
use crate::{audit, build_web, lint, manual, node::Node, play, sim, tidy};
use anyhow::{Context, Result, anyhow, bail, ensure};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

pub(crate) struct Suite {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    pub(super) tools: &'static [Tool],
    pub(super) builds: &'static [Build],
    pub(super) schedule: Schedule,
    /// Whether `--all` omits the suite.
    pub(super) release_only: bool,
    pub(super) run: fn(&Project, &Run<'_>) -> Result<()>,
}

/// Determines which suites run together. An overloaded host would make clients and browsers time out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Schedule {
    /// The suite has no timeouts. It runs at the lowest priority, and uses the CPU while the other suites wait.
    Background,
    /// The suite starts clients with a timeout of 3 s. These suites run one at a time.
    Exclusive,
    /// These suites run last, two at a time. Browsers need the whole CPU, so no build runs beside them.
    Shared,
}

pub(super) const fn suite(name: &'static str, about: &'static str, run: fn(&Project, &Run<'_>) -> Result<()>) -> Suite {
    Suite { name, about, tools: &[], builds: &[], schedule: Schedule::Background, release_only: false, run }
}

impl Suite {
    pub(super) const fn needs(self, tools: &'static [Tool], builds: &'static [Build]) -> Self {
        Self { tools, builds, ..self }
    }

    pub(super) const fn runs(self, schedule: Schedule) -> Self {
        Self { schedule, ..self }
    }

    const fn release_only(self) -> Self {
        Self { release_only: true, ..self }
    }

    /// Returns the tools that the suite and its builds need.
    pub(super) fn all_tools(&self, tier: Tier) -> impl Iterator<Item = Tool> {
        self.builds.iter().flat_map(move |build| build.tools(tier)).chain(self.tools.iter().copied())
    }
}

const BLACK_BOX: &[Build] = &[Build::Nextest, Build::Server];

pub(super) const UNIT: Suite = suite("unit", "unit, property, golden and in-process cluster tests", unit)
    .needs(&[], &[Build::Tests])
    .runs(Schedule::Exclusive);

/// All suites, in start order within each [`Schedule`].
pub(super) const SUITES: &[Suite] = &[
    suite("fmt", "rustfmt formatting", fmt).needs(&[Tool::Rustfmt], &[]),
    suite("tidy", "project conventions", |project, _| tidy::check(project)).needs(&[Tool::Git], &[]),
    suite("lint", "Biome lints and formatting of TypeScript and JavaScript", |project, _| lint::run(project))
        .needs(&[], &[Build::NpmDependencies]),
    suite("deny", "licenses, sources and duplicate versions of dependencies", |project, _| audit::check(project))
        .needs(&[Tool::Deny], &[]),
    // Clippy and rustdoc lock the directory of the native tests, so they wait for that build instead of delaying it.
    suite("clippy", "Clippy lints", clippy).needs(&[Tool::Clippy], &[Build::Tests]),
    suite("sim", "simulated clusters and edges with faults, and the plans of earlier failures", simulate)
        .needs(&[], &[Build::Simulator]),
    suite("doc", "doctests and rustdoc warnings", doc).needs(&[], &[Build::Tests]),
    suite("page", "type checks and unit tests of the playground", page).needs(&[], &[Build::Package]),
    suite("api-docs", "docs/reference/api matches the npm package's types", api_docs).needs(&[], &[Build::Package]),
    suite("manual", "the manual builds as a site", |project, _| manual::build(project, &project.target.join("manual")))
        .needs(&[Tool::Mdbook], &[])
        .release_only(),
    suite("determinism", "the simulator gives the same results natively and as wasm", determinism)
        .needs(&[], &[Build::Simulator, Build::Lab])
        .release_only(),
    suite("size", "the wasm modules and the npm package stay within their size limits", size)
        .needs(&[], &[Build::Page])
        .release_only(),
    suite("no_std", "the core crates compile without std", no_std).needs(&[Tool::Wasm], &[]),
    suite("variants", "the features of each wasm module compile on their own", variants)
        .needs(&[Tool::Wasm], &[])
        .release_only(),
    UNIT,
    suite("java", "the official Java clients and the mqadmin commands", |project, run| run.modules(project, JAVA))
        .needs(&[Tool::Java, Tool::Host], BLACK_BOX)
        .runs(Schedule::Exclusive),
    suite("interop", "stores and replication with Apache's broker", |project, run| run.modules(project, INTEROP))
        .needs(&[Tool::Java], BLACK_BOX)
        .runs(Schedule::Exclusive),
    suite("grpc", "the official Java, Go, Node.js and Python gRPC clients", |project, run| run.modules(project, GRPC))
        .needs(
            &[Tool::Java, Tool::Go, Tool::Node, Tool::Python, Tool::Host],
            &[Build::Nextest, Build::Server, Build::Package],
        )
        .runs(Schedule::Exclusive),
    suite("outside", "every kind of client through one port of a load balancer", |project, run| {
        run.modules(project, "outside")
    })
    .needs(
        &[Tool::Java, Tool::Go, Tool::Node, Tool::Python, Tool::Chromium, Tool::Host],
        &[Build::Nextest, Build::Server, Build::Package],
    )
    .runs(Schedule::Exclusive)
    .release_only(),
    suite("browser", "the playground and the npm package in Chromium and other browsers", browser)
        .needs(
            &[Tool::Chromium, Tool::OtherBrowsers, Tool::Java, Tool::Host],
            &[Build::Page, Build::Server, Build::Simulator],
        )
        .runs(Schedule::Shared),
    suite("server", "black-box server tests: crashes, malformed frames, resource use, invalid input", server)
        .needs(&[Tool::Host, Tool::Git], BLACK_BOX)
        .runs(Schedule::Shared),
    suite("wasm", "the npm package's types, and its tests in Node.js", wasm_suite)
        .needs(&[], &[Build::Package])
        .runs(Schedule::Shared),
    suite("npm", "the packed npm package in Node.js, Deno, Bun and workerd", npm)
        // The native tests include the launcher that runs a server under the systemd unit's filters.
        .needs(&[Tool::Chromium, Tool::Java, Tool::Python], &[Build::Page, Build::Server, Build::Tests])
        .runs(Schedule::Shared),
    suite("bench-smoke", "every benchmark, briefly and without thresholds", bench_smoke)
        .needs(&[Tool::Java, Tool::Chromium], &[Build::Page, Build::Tests, Build::Server])
        .runs(Schedule::Shared)
        .release_only(),
    suite("raft", "a Raft group with TLS and users, through a restart and a kill", |project, run| {
        run.modules(project, "raft")
    })
    .needs(&[Tool::Java, Tool::Host], BLACK_BOX)
    .runs(Schedule::Shared),
    suite("operations", "random commands and mistakes of an operator, on real processes", |project, run| {
        run.modules(project, OPERATIONS)
    })
    .needs(&[Tool::Java, Tool::Node, Tool::Host], &[Build::Nextest, Build::Server, Build::Package])
    .runs(Schedule::Shared),
    suite("go", "the official Go client", |project, run| run.modules(project, "go"))
        .needs(&[Tool::Go], BLACK_BOX)
        .runs(Schedule::Shared),
];

// The modules in tests/tests of each suite, as regular expressions. The `server` suite has all other modules.
const JAVA: &str = "java|dedup|mqadmin|clients|transactions|pop|scenarios|tls|users";
const INTEROP: &str = "bridge::apache|cli_apache|store_interop|deferred_interop|migrate_interop|replication";
pub(crate) const OPERATIONS: &str = "random_operations";
const GRPC: &str = "grpc_clients|grpc_examples|message_states|mixed_groups";

/// The filterset of the black-box tests.
pub(crate) const SERVER_TESTS: &str = "binary_id(skylark-tests::server)";

/// The files in tests/browser that belong to the `npm` suite. The other files belong to the `browser` suite.
const NPM_TESTS: &[&str] = &[
    "conformance",
    "grow",
    "hosts",
    "http-workers",
    "jobs",
    "next",
    "npm",
    "openapi",
    "outbox-sqlite",
    "packaging",
    "production",
    "retention",
    "runtimes",
    "up",
];

/// The files in tests/browser that `--all` leaves to the release tier, because they find the least per minute.
pub(super) const LONG_FILES: &[&str] =
    &["apache-console", "engines", "lab", "layout", "next", "openapi", "runtimes", "scale", "slow-link"];

/// Returns the suite that runs the module `name` of tests/tests.
pub(super) fn suite_of_module(name: &str) -> &'static str {
    let suites = [
        ("java", JAVA),
        ("interop", INTEROP),
        ("grpc", GRPC),
        ("raft", "raft"),
        ("operations", OPERATIONS),
        ("go", "go"),
        ("outside", "outside"),
    ];
    let found = suites.iter().find(|(_, modules)| modules.split('|').any(|module| module == name));
    found.map_or("server", |(suite, _)| suite)
}

/// Returns the suite that runs the file `name`.test.mjs of tests/browser.
pub(super) fn suite_of_browser_file(name: &str) -> &'static str {
    if NPM_TESTS.contains(&name) { "npm" } else { "browser" }
}

/// One run of a suite.
pub(crate) struct Run<'a> {
    pub(crate) builds: &'a Builds,
    /// If not empty, only the Rust tests and Node.js test files whose name contains one of these texts run.
    pub(crate) only: &'a [String],
    pub(crate) skip_log: &'a SkipLog,
}

impl Run<'_> {
    fn modules(&self, project: &Project, modules: &str) -> Result<()> {
        self.nextest(project, &format!("{SERVER_TESTS} & test(/^({modules})::/)"))
    }

    fn nextest(&self, project: &Project, filter: &str) -> Result<()> {
        let only = nextest::filterset(self.only);
        let tier = if self.builds.tier == Tier::Release { "all()" } else { "!test(release_tier)" };
        project.run(self.configure(&mut nextest::run(project, &format!("({filter}) & ({only}) & {tier}"))))
    }

    /// Runs the selected native tests with Rust's own test runner, and continues after a binary fails.
    pub(super) fn libtest(&self, project: &Project, is_selected: impl Fn(&TestBinary, &str) -> bool) -> Result<()> {
        let mut results = Vec::new();
        for binary in self.builds.test_binaries() {
            let mut names = binary.test_names(project)?;
            names.retain(|name| {
                let is_named = self.only.iter().any(|text| *text == binary.package || name.contains(text));
                let is_in_tier = self.builds.tier == Tier::Release || !name.contains("release_tier");
                is_selected(binary, name) && is_in_tier && (self.only.is_empty() || is_named)
            });
            if !names.is_empty() {
                let mut tests = binary.command(project);
                self.configure(tests.args(["--test-threads=4", "--exact"]).args(names));
                // The original error would repeat the name of every test.
                results.push(project.run(&mut tests).map_err(|_| anyhow!("tests of {} failed", binary.package)));
            }
        }
        ensure!(!results.is_empty(), "no test is selected; check the name, or select the suite that has the test");
        results.into_iter().collect()
    }

    /// Returns a command that runs the selected ones of the Node.js test `files`.
    pub(crate) fn node(&self, project: &Project, mut files: Vec<PathBuf>) -> Result<Command> {
        let is_selected = |name: &str| self.only.is_empty() || self.only.iter().any(|text| name.contains(text));
        files.retain(|path| is_selected(&path.file_name().unwrap_or_default().to_string_lossy()));
        // Without file arguments, Node.js would run every test that it finds.
        if files.is_empty() {
            bail!("no test file is selected; check the name, or select the suite that has the test");
        }
        let mut node = project.command("node");
        node.current_dir(project.root.join("tests/browser")).env("CARGO_TARGET_DIR", &project.target);
        node.args(["--test", "--test-reporter=spec", "--test-concurrency=2"]).args(files);
        if self.builds.tier != Tier::Release {
            node.env("SKYLARK_WWW", play::www(project));
        }
        self.configure(&mut node);
        Ok(node)
    }

    fn configure<'c>(&self, command: &'c mut Command) -> &'c mut Command {
        self.skip_log.attach(command);
        command.envs((self.builds.tier == Tier::Release).then_some(("SKYLARK_RELEASE_TIER", "1")));
        command.envs(tools::chromium().map(|path| ("CHROMIUM", path)));
        command.env("SKYLARK_BIN", self.builds.server())
    }
}

fn fmt(project: &Project, _: &Run<'_>) -> Result<()> {
    project
        .run(project.cargo().args(["fmt", "--all", "--check"]))
        .context("run `cargo fmt --all` to fix the formatting")
}

fn clippy(project: &Project, _: &Run<'_>) -> Result<()> {
    let mut cargo = project.cargo();
    cargo.args(["clippy", "--quiet", "--keep-going", "--workspace", "--exclude", "skylark-bindgen"]);
    project.run(cargo.args(["--all-targets", "--all-features", "--", "--deny", "warnings"]))
}

fn simulate(project: &Project, run: &Run<'_>) -> Result<()> {
    // The `changed` tier selects "seeds" unless the simulator itself changed.
    if run.only != ["seeds"] {
        project.step("the simulator's tests", || sim::run_tests(project, run.builds.tier.has_long_tests()))?;
    }
    sim::run_seeds(project, !matches!(run.builds.tier, Tier::Named | Tier::Release))
}

/// Checks the doc comments, including those of private items. Cargo omits the `skylark` and `skylark-sim` binaries,
/// because their pages would overwrite those of the libraries with the same names.
fn doc(project: &Project, _: &Run<'_>) -> Result<()> {
    project.run(project.cargo().args(["test", "--quiet", "--doc"]).args(native::PACKAGES))?;
    let mut cargo = project.cargo();
    // Select the same packages and features as `clippy`, so that cargo can reuse the checked dependencies.
    cargo.args(["doc", "--quiet", "--keep-going", "--workspace", "--exclude", "skylark-bindgen", "--all-features"]);
    project.run(cargo.args(["--no-deps", "--document-private-items"]).env("RUSTDOCFLAGS", "--deny warnings"))
}

pub(super) fn page(project: &Project, _: &Run<'_>) -> Result<()> {
    for script in ["check", "test"] {
        project.run(project.command("npm").args(["run", "--silent", script, "--workspace", "www"]))?;
    }
    Ok(())
}

fn api_docs(project: &Project, _: &Run<'_>) -> Result<()> {
    project.run(project.command("node").args(["xtask/typedoc/generate.mjs", "--check"]))
}

fn determinism(project: &Project, run: &Run<'_>) -> Result<()> {
    sim::compare_hashes(project, run.builds.quality())
}

fn size(project: &Project, run: &Run<'_>) -> Result<()> {
    ensure!(run.builds.tier == Tier::Release, "the limits apply to the optimized builds; add --release");
    build_web::check_modules(project, &[])?;
    build_web::check_tarball(project, &project.web_target().join("test-package"))
}

/// Checks that core compiles against a sysroot with only `core` and `alloc`. First verifies that a crate that uses std
/// fails to compile there, because the check would otherwise prove nothing.
fn no_std(project: &Project, _: &Run<'_>) -> Result<()> {
    let sysroot = wasm_target::sysroot_without_std(project)?;
    let sysroot_flag = format!("--sysroot={}", sysroot.display());
    let probe = project.target.join("no-std-probe");
    make_dir(&probe)?;
    fs::write(probe.join("probe.rs"), "pub fn now() -> std::time::Instant { std::time::Instant::now() }\n")?;
    let mut rustc = project.command("rustc");
    rustc.args(["--crate-type", "rlib", "--edition", "2024", "--target", TARGET, "--out-dir"]);
    rustc.arg(&probe).arg(&sysroot_flag).arg(probe.join("probe.rs"));
    if project.run(&mut rustc).is_ok() {
        bail!("the no_std check is ineffective: a crate that uses std compiled with the sysroot {}", sysroot.display());
    }
    // The broker's `raft` feature is disabled here, because the `raft` crate needs std.
    let mut cargo = wasm_target::cargo(project, "check");
    cargo.env("CARGO_TARGET_WASM32_UNKNOWN_UNKNOWN_RUSTFLAGS", &sysroot_flag);
    cargo.env("CARGO_TARGET_DIR", project.target.join("no-std-build"));
    cargo.args(["bridge", "broker", "client-core", "grpc", "namesrv"].map(|name| format!("--package=skylark-{name}")));
    cargo.args(["--quiet", "--features=skylark-client-core/handlers"]);
    project.run(&mut cargo).context("a crate needs std (error E0463 names it)")
}

fn variants(project: &Project, _: &Run<'_>) -> Result<()> {
    let config = build_web::read_config(project)?;
    config.variants.values().try_for_each(|variant| {
        let mut cargo = wasm_target::cargo(project, "check");
        cargo.args(["--quiet", "--package", config.package_of(variant), "--no-default-features"]);
        project.run(cargo.args(["--features", &variant.features.join(",")]))
    })
}

fn unit(project: &Project, run: &Run<'_>) -> Result<()> {
    run.libtest(project, |binary, _| !binary.is_black_box())
}

fn server(project: &Project, run: &Run<'_>) -> Result<()> {
    let others = format!("({JAVA}|{INTEROP}|{GRPC}|{OPERATIONS}|raft|go|outside)::");
    let done = if run.builds.tier == Tier::Remaining { basic::SERVER_TESTS } else { &[] };
    run.nextest(project, &format!("{SERVER_TESTS} & !test(/^({})/)", [&[others.as_str()], done].concat().join("|")))
}

fn wasm_suite(project: &Project, run: &Run<'_>) -> Result<()> {
    if run.builds.tier != Tier::Remaining {
        project.run(&mut run.node(project, node_test_files(project, "wasm/npm/test")?)?)?;
    }
    if !run.only.is_empty() {
        return Ok(());
    }
    let node = Node::set_up(project)?;
    for dir in ["wasm/npm/test", "examples"] {
        project.run(node.tool(project, "typescript", "tsc").args(["--project", dir]))?;
    }
    Ok(())
}

fn npm(project: &Project, run: &Run<'_>) -> Result<()> {
    browser_files(project, run, "npm")
}

fn browser(project: &Project, run: &Run<'_>) -> Result<()> {
    browser_files(project, run, "browser")
}

fn browser_files(project: &Project, run: &Run<'_>, suite: &str) -> Result<()> {
    let mut files = node_test_files(project, "tests/browser")?;
    files.retain(|path| {
        let name = path.file_prefix().unwrap_or_default().to_string_lossy();
        suite_of_browser_file(&name) == suite && has_browser_file(run.builds.tier, &name)
    });
    project.run(&mut run.node(project, files)?)
}

fn has_browser_file(tier: Tier, name: &str) -> bool {
    if LONG_FILES.contains(&name) {
        return tier.has_long_tests();
    }
    tier != Tier::Remaining || !(basic::NODE_FILES.contains(&name) || basic::CHROMIUM_FILES.contains(&name))
}

/// Returns the `*.test.mjs` files in `dir`, sorted.
pub(crate) fn node_test_files(project: &Project, dir: &str) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(project.root.join(dir)).with_context(|| format!("cannot list {dir}"))?;
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.map(|entry| entry.path())).collect::<Result<_, _>>()?;
    files.retain(|path| path.to_string_lossy().ends_with(".test.mjs"));
    files.sort();
    Ok(files)
}

fn bench_smoke(project: &Project, run: &Run<'_>) -> Result<()> {
    let mut bench = project.command(project.target.join("debug/bench"));
    bench.env("SKYLARK_UNCONFINED", "1").current_dir(project.root.join("tests"));
    bench.args(
        "--seconds 0.2 --rounds 1 --log 0.1 --lite-topics 1000 --subscribers 50 --timers 1000 --steady 1".split(' '),
    );
    bench.args(["--messages", "20000"]);
    project.run(run.configure(&mut bench))
}
