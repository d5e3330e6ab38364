//! Finds the programs that a task needs, and installs the missing ones before the task starts.
//!
//! Debian packages need root. Without root, the error lists everything that is missing, with one command that installs
//! it. Programs that Debian lacks or has in too old a version go to the cache directory, whose `bin` is first on the
//! `PATH` of every command that xtask starts.

use crate::project::{Project, cache_dir, make_dir, stdout_of, symlink};
use crate::wasm_target;
use anyhow::{Context, Result, bail};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{env, fs};

/// A set of programs that a task can need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tool {
    Git,
    Rustfmt,
    Clippy,
    Deny,
    Nextest,
    Mdbook,
    Wasm,
    Node,
    Chromium,
    /// Firefox and WebKit.
    OtherBrowsers,
    Java,
    Go,
    Python,
    /// The programs with which tests set up disks, networks, proxies and monitoring.
    Host,
}

/// A check for a program. The programs that `cargo xtask pack` needs use functions, because Windows has no `sh`.
#[derive(Clone, Copy)]
enum Probe {
    Shell(&'static str),
    Function(fn(&Project) -> bool),
}

impl Probe {
    fn succeeds(self, project: &Project) -> bool {
        match self {
            Self::Shell(script) => runs(project, "sh", &["-c", script]),
            Self::Function(is_present) => is_present(project),
        }
    }
}

/// A program that the system provides.
struct Package {
    tool: Tool,
    name: &'static str,
    probe: Probe,
    /// Arguments for rustup that add the program, which is tried first.
    rustup: Option<&'static str>,
    /// Empty if Debian's version is too old.
    debian: &'static str,
}

const fn package(tool: Tool, name: &'static str, script: &'static str, debian: &'static str) -> Package {
    Package { tool, name, probe: Probe::Shell(script), rustup: None, debian }
}

const PACKAGES: &[Package] = &[
    package(Tool::Git, "Git", "command -v git", "git"),
    Package { rustup: Some("component add rustfmt"), ..package(Tool::Rustfmt, "rustfmt", "cargo fmt --version", "") },
    Package { rustup: Some("component add clippy"), ..package(Tool::Clippy, "Clippy", "cargo clippy --version", "") },
    Package {
        tool: Tool::Wasm,
        name: "Rust's wasm32 target",
        probe: Probe::Function(|_| wasm_target::libraries().is_some()),
        rustup: Some("target add wasm32-unknown-unknown"),
        debian: "",
    },
    Package {
        tool: Tool::Node,
        name: "Node.js with npm (https://nodejs.org)",
        probe: Probe::Function(|project| runs(project, "npm", &["--version"])),
        rustup: None,
        debian: "nodejs npm",
    },
    Package {
        tool: Tool::Chromium,
        name: "Chromium",
        probe: Probe::Function(|_| chromium().is_some()),
        rustup: None,
        debian: "chromium",
    },
    package(Tool::Chromium, "the DejaVu fonts", "fc-list | grep -qi dejavu", "fontconfig fonts-dejavu-core"),
    package(Tool::Chromium, "a Chinese font", "fc-list :lang=zh | grep -q .", "fonts-wqy-zenhei"),
    package(Tool::OtherBrowsers, "Firefox", "command -v firefox-esr", "firefox-esr"),
    package(Tool::OtherBrowsers, "WebKit", "command -v WebKitWebDriver", "webkit2gtk-driver"),
    package(Tool::OtherBrowsers, "Xvfb", "command -v Xvfb", "xvfb"),
    package(Tool::Java, "JDK 25 (https://adoptium.net)", "javac --release 25 --version", ""),
    package(Tool::Java, "Maven 3.10 (https://maven.apache.org)", "command -v mvn", ""),
    package(Tool::Go, "Go", "command -v go", "golang-go"),
    package(Tool::Python, "Python with venv", "python3 -c 'import ensurepip'", "python3-venv"),
    package(Tool::Host, "ip", "command -v ip", "iproute2"),
    package(Tool::Host, "mkfs.ext4", "command -v mkfs.ext4", "e2fsprogs"),
    package(Tool::Host, "mount", "command -v mount", "mount"),
    package(Tool::Host, "kill", "env kill -l", "procps"),
    package(Tool::Host, "libfaketime", "ls /usr/lib/*/faketime/libfaketimeMT.so.1", "libfaketime"),
    package(Tool::Host, "curl", "command -v curl", "curl"),
    package(Tool::Host, "OpenSSL", "command -v openssl", "openssl"),
    package(Tool::Host, "HAProxy", "command -v haproxy", "haproxy"),
    package(Tool::Host, "nginx", "command -v nginx", "nginx"),
    package(Tool::Host, "Prometheus", "command -v prometheus && command -v promtool", "prometheus"),
];

/// A program that xtask installs in the cache directory if the `PATH` has no suitable version.
struct Download {
    tool: Tool,
    program: &'static str,
    version: &'static str,
    /// Succeeds if a suitable version is present.
    probe: Probe,
    /// The conda-forge package, which is used if micromamba is installed.
    conda: Option<&'static str>,
    /// Installs the program under a directory without micromamba, and returns its path.
    install: fn(&Project, &Download, &Path) -> Result<PathBuf>,
}

const DOWNLOADS: &[Download] = &[
    Download {
        tool: Tool::Nextest,
        program: "cargo-nextest",
        version: "0.9.132",
        probe: Probe::Shell("cargo-nextest nextest show-config version"),
        conda: Some("cargo-nextest"),
        install: install_crate,
    },
    Download {
        tool: Tool::Deny,
        program: "cargo-deny",
        version: "0.19.0",
        probe: Probe::Shell("cargo-deny --version"),
        conda: Some("cargo-deny"),
        install: install_crate,
    },
    Download {
        tool: Tool::Mdbook,
        program: "mdbook",
        version: "0.5.2",
        probe: Probe::Shell("mdbook --version | grep -qF v0.5."),
        conda: Some("mdbook"),
        install: install_crate,
    },
    Download {
        tool: Tool::Node,
        program: "node",
        version: "26",
        probe: Probe::Function(|project| {
            runs(project, "node", &["-e", "process.exit(+(parseInt(process.versions.node) < 26))"])
        }),
        conda: Some("nodejs"),
        install: install_node,
    },
    Download {
        tool: Tool::Go,
        program: "go",
        version: "1.27.5",
        // Go lists a release tag for every version that it supports.
        probe: Probe::Shell("go list -f '{{context.ReleaseTags}}' runtime | grep -qF go1.27"),
        conda: None,
        install: install_go,
    },
];

/// Makes `tools` available, or fails with a list of everything that is missing.
pub(crate) fn ensure(project: &Project, tools: &[Tool]) -> Result<()> {
    let missing = missing_after_rustup(project, tools);
    let packages = debian_packages(&missing);
    if !packages.is_empty() && stdout_of("id", &["-u"]).as_deref() == Some("0") && runs(project, "apt-get", &["-v"]) {
        install_packages(project, &packages)?;
    }
    ensure_without_system_packages(project, tools)
}

/// Like [`ensure`], but changes nothing outside rustup's directory and the cache directory, even as root.
pub(crate) fn ensure_without_system_packages(project: &Project, tools: &[Tool]) -> Result<()> {
    let missing = missing_after_rustup(project, tools);
    if !missing.is_empty() {
        bail!("{}", describe_missing(&missing));
    }
    let mut downloads = DOWNLOADS.iter().filter(|it| tools.contains(&it.tool) && !it.probe.succeeds(project));
    downloads.try_for_each(|download| install(project, download))
}

/// Adds the missing programs that rustup provides, and returns the others.
fn missing_after_rustup(project: &Project, tools: &[Tool]) -> Vec<&'static Package> {
    let add = |args: &str| runs(project, "rustup", &args.split(' ').collect::<Vec<_>>());
    let missing = PACKAGES.iter().filter(|package| tools.contains(&package.tool) && !package.probe.succeeds(project));
    missing.filter(|package| !(package.rustup.is_some_and(add) && package.probe.succeeds(project))).collect()
}

fn runs(project: &Project, program: &str, args: &[&str]) -> bool {
    Project::output(project.command(program).args(args)).is_ok()
}

/// Returns the path of Chromium, or of a browser that is based on it.
pub(crate) fn chromium() -> Option<PathBuf> {
    let names = [
        "chromium",
        "google-chrome",
        "chromium-browser",
        "microsoft-edge",
        "/Applications/Chromium.app/Contents/MacOS/Chromium",
        "/Applications/Google Chrome.app/Contents/MacOS/Google Chrome",
        "/Applications/Microsoft Edge.app/Contents/MacOS/Microsoft Edge",
    ];
    find_program("CHROMIUM", &names)
}

pub(crate) fn firefox() -> Option<PathBuf> {
    find_program("FIREFOX", &["firefox-esr", "firefox", "/Applications/Firefox.app/Contents/MacOS/firefox"])
}

/// Returns the path in the environment `variable`, or else the first of `names` that is absolute or on the `PATH`. An
/// empty variable hides the program.
fn find_program(variable: &str, names: &[&str]) -> Option<PathBuf> {
    if let Some(path) = env::var_os(variable) {
        return (!path.is_empty()).then(|| path.into());
    }
    let dirs = env::var_os("PATH")?;
    names.iter().flat_map(|name| env::split_paths(&dirs).map(move |dir| dir.join(name))).find(|path| path.is_file())
}

fn debian_packages(missing: &[&Package]) -> Vec<&'static str> {
    missing.iter().flat_map(|package| package.debian.split_whitespace()).collect::<BTreeSet<_>>().into_iter().collect()
}

fn describe_missing(missing: &[&Package]) -> String {
    let describe = |package: &&Package| match package.rustup {
        Some(args) => format!("{} (`rustup {args}` failed)", package.name),
        None => package.name.to_owned(),
    };
    let names: Vec<_> = missing.iter().map(describe).collect();
    let message = format!("these programs are missing: {}", names.join(", "));
    match debian_packages(missing).join(" ") {
        packages if packages.is_empty() => message,
        packages => format!(
            "{message}. Install Debian's packages with:\n  \
             sudo apt-get update && sudo apt-get install --no-install-recommends {packages}"
        ),
    }
}

fn install_packages(project: &Project, packages: &[&str]) -> Result<()> {
    project.step(&format!("install {} (apt-get)", packages.join(" ")), || {
        let apt = |args: &[&str]| {
            let mut apt = project.command("apt-get");
            Project::output(apt.env("DEBIAN_FRONTEND", "noninteractive").args(args))
        };
        apt(&["update"])?;
        apt(&[&["install", "--yes", "--no-install-recommends"], packages].concat())
            .context("APT needs Debian's main and security repositories")?;
        // Debian starts these servers when it installs them. The tests start their own.
        for server in ["haproxy", "nginx", "prometheus"].into_iter().filter(|server| packages.contains(server)) {
            if Path::new("/run/systemd/system").exists() {
                project.run(project.command("systemctl").args(["disable", "--now", server]))?;
            }
        }
        Ok(())
    })
}

fn install(project: &Project, download: &Download) -> Result<()> {
    let Download { program, version, .. } = download;
    if cfg!(windows) {
        bail!("{program} is missing or too old; install its current release");
    }
    let dir = cache_dir()?.join(format!("{program}-{version}"));
    let bin = cache_dir()?.join("bin");
    project.step(&format!("install {program} {version} in {}", dir.display()), || {
        let from_conda = |package: &str| {
            let mut micromamba = project.command("micromamba");
            micromamba.args(["create", "--yes", "--channel", "conda-forge", &format!("{package}={version}")]);
            Project::output(micromamba.arg("--prefix").arg(&dir)).is_ok()
        };
        let installed = if download.conda.is_some_and(from_conda) {
            dir.join("bin").join(program)
        } else {
            make_dir(&dir)?;
            (download.install)(project, download, &dir)?
        };
        make_dir(&bin)?;
        drop(fs::remove_file(bin.join(program)));
        symlink(&installed, &bin.join(program))
    })
}

fn install_crate(project: &Project, download: &Download, dir: &Path) -> Result<PathBuf> {
    project.print("  compiling it takes a few minutes; a version on the PATH would be used instead");
    let mut cargo = project.cargo();
    cargo.args(["install", "--quiet", "--locked", "--debug", download.program, "--version", download.version]);
    // Build in a temporary directory, so that the build cache does not include the artifacts.
    project.run(cargo.arg("--root").arg(dir).env_remove("CARGO_TARGET_DIR").env("CARGO_PROFILE_DEV_DEBUG", "false"))?;
    Ok(dir.join("bin").join(download.program))
}

fn install_node(project: &Project, download: &Download, dir: &Path) -> Result<PathBuf> {
    let platform = Project::output(project.command("node").args(["-p", "`${process.platform}-${process.arch}`"]))?;
    let package = format!("node-{}", platform.trim().replace("darwin-arm64", "bin-darwin-arm64"));
    crate::node::install(project, dir, &["install", &format!("{package}@{}", download.version), "--prefix", "."])
        .context("install a current Node.js from https://nodejs.org")?;
    Ok(dir.join("node_modules").join(package).join("bin/node"))
}

/// Downloads Go's toolchain module, as Go 1.21 and later do when they switch versions.
fn install_go(project: &Project, download: &Download, dir: &Path) -> Result<PathBuf> {
    let go = |args: &[&str]| Project::output(project.command("go").args(args).current_dir(dir).env("GOMODCACHE", dir));
    let platform = go(&["env", "GOOS", "GOARCH"])?.trim().replace('\n', "-");
    let module = format!("golang.org/toolchain@v0.0.1-go{}.{platform}", download.version);
    go(&["mod", "download", "-modcacherw", &module]).context("install Go 1.27 or later from https://go.dev/dl")?;
    // A module has no executable files.
    let root = dir.join(module);
    project.run(project.command("chmod").args(["-R", "+x", "bin", "pkg/tool"]).current_dir(&root))?;
    Ok(root.join("bin/go"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_workflow_installs_the_pinned_versions() {
        let workflow = include_str!("../../.github/workflows/ci.yml");
        for Download { program, version, .. } in DOWNLOADS.iter().filter(|it| it.conda == Some(it.program)) {
            assert!(workflow.contains(&format!("{program}@{version}")), "{program}");
        }
    }

    #[test]
    fn one_command_installs_everything_that_is_missing() {
        let missing: Vec<_> = PACKAGES.iter().filter(|it| [Tool::Java, Tool::Go].contains(&it.tool)).collect();
        let message = describe_missing(&missing);
        assert!(message.contains("missing: JDK 25 (https://adoptium.net), Maven 3.10"), "{message}");
        assert!(message.ends_with("recommends golang-go"), "{message}");
    }
}
