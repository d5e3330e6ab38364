//! Finds the programs that a task needs, and installs the missing ones before the task starts.
//!
//! Debian packages need root. Without root, the error lists everything that is missing, with one command that installs
//! it. Programs that Debian lacks or has in too old a version go to the cache directory, whose `bin` is first on the
//! `PATH` of every command that xtask starts.

use crate::project::{Project, cache_dir, make_dir, stdout_of};
use anyhow::{Context, Result, bail};
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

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

/// A program that the system provides.
struct Package {
    tool: Tool,
    name: &'static str,
    /// A shell command that succeeds if the program is present.
    probe: &'static str,
    /// Arguments for rustup that add the program, which is tried first.
    rustup: Option<&'static str>,
    debian: &'static str,
}

const fn package(tool: Tool, name: &'static str, probe: &'static str, debian: &'static str) -> Package {
    Package { tool, name, probe, rustup: None, debian }
}

/// Succeeds if the active compiler has the wasm32 target, or the system's compiler has it or the sources of std.
const WASM_PROBE: &str = r#"test -d "$(${RUSTC:-rustc} --print sysroot)/lib/rustlib/wasm32-unknown-unknown" ||
    { cd "$(/usr/bin/rustc --print sysroot)/lib/rustlib" && test -d wasm32-unknown-unknown -o -d src/rust/library; }"#;

/// Prints the path of Chromium.
pub(crate) const CHROMIUM_PROBE: &str =
    "command -v chromium || command -v google-chrome || command -v chromium-browser";

const PACKAGES: &[Package] = &[
    package(Tool::Git, "Git", "command -v git", "git"),
    Package {
        rustup: Some("component add rustfmt"),
        ..package(Tool::Rustfmt, "rustfmt", "cargo fmt --version", "rustfmt-web")
    },
    Package {
        rustup: Some("component add clippy"),
        ..package(Tool::Clippy, "Clippy", "cargo clippy --version", "rust-web-clippy")
    },
    Package {
        rustup: Some("target add wasm32-unknown-unknown"),
        ..package(Tool::Wasm, "Rust for wasm32", WASM_PROBE, "rustc-web cargo-web rust-web-src rust-web-llvm lld-22")
    },
    package(Tool::Node, "Node.js and npm", "command -v node && command -v npm", "nodejs npm"),
    package(Tool::Chromium, "Chromium", CHROMIUM_PROBE, "chromium"),
    package(Tool::Chromium, "ChromeDriver", "command -v chromedriver", "chromium-driver"),
    package(Tool::Chromium, "the DejaVu fonts", "fc-list | grep -qi dejavu", "fontconfig fonts-dejavu-core"),
    package(Tool::Chromium, "a Chinese font", "fc-list :lang=zh | grep -q .", "fonts-wqy-zenhei"),
    package(Tool::OtherBrowsers, "Firefox", "command -v firefox-esr", "firefox-esr"),
    package(Tool::OtherBrowsers, "WebKit", "command -v WebKitWebDriver", "webkit2gtk-driver"),
    package(Tool::OtherBrowsers, "Xvfb", "command -v Xvfb", "xvfb"),
    package(Tool::Java, "a JDK", "command -v javac", "default-jdk-headless"),
    package(Tool::Java, "Maven", "command -v mvn", "maven"),
    package(Tool::Go, "Go", "command -v go", "golang-go"),
    package(Tool::Python, "Python with venv", "python3 -c 'import ensurepip'", "python3-venv"),
    package(Tool::Host, "ip", "command -v ip", "iproute2"),
    package(Tool::Host, "mkfs.ext4", "command -v mkfs.ext4", "e2fsprogs"),
    package(Tool::Host, "mount", "command -v mount", "mount"),
    package(Tool::Host, "kill", "env kill -l", "procps"),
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
    /// A shell command that succeeds if a suitable version is present.
    probe: &'static str,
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
        probe: "cargo-nextest nextest show-config version",
        conda: Some("cargo-nextest"),
        install: install_crate,
    },
    Download {
        tool: Tool::Deny,
        program: "cargo-deny",
        version: "0.19.0",
        probe: "cargo-deny --version",
        conda: Some("cargo-deny"),
        install: install_crate,
    },
    Download {
        tool: Tool::Mdbook,
        program: "mdbook",
        version: "0.5.2",
        probe: "mdbook --version | grep -qF v0.5.",
        conda: Some("mdbook"),
        install: install_crate,
    },
    Download {
        tool: Tool::Node,
        program: "node",
        version: "20",
        probe: "node -e 'process.exit(parseInt(process.versions.node) < 20 ? 1 : 0)'",
        conda: Some("nodejs"),
        install: install_node,
    },
    Download {
        tool: Tool::Go,
        program: "go",
        version: "1.24.11",
        // Go lists a release tag for every version that it supports.
        probe: "go list -f '{{context.ReleaseTags}}' runtime | grep -qF go1.24",
        conda: None,
        install: install_go,
    },
];

/// Makes `tools` available, or fails with a list of everything that is missing.
pub(crate) fn ensure(project: &Project, tools: &[Tool]) -> Result<()> {
    let missing = || PACKAGES.iter().filter(|package| tools.contains(&package.tool) && !probe(project, package.probe));
    let mut remaining = Vec::new();
    for package in missing() {
        let add = |args: &str| Project::output(project.command("rustup").args(args.split(' '))).is_ok();
        if !(package.rustup.is_some_and(add) && probe(project, package.probe)) {
            remaining.push(package);
        }
    }
    if !remaining.is_empty() && stdout_of("id", &["-u"]).as_deref() == Some("0") && probe(project, "command -v apt-get")
    {
        install_packages(project, &debian_packages(&remaining))?;
        remaining = missing().collect();
    }
    if !remaining.is_empty() {
        bail!("{}", describe_missing(&remaining));
    }
    let mut downloads = DOWNLOADS.iter().filter(|it| tools.contains(&it.tool) && !probe(project, it.probe));
    downloads.try_for_each(|download| install(project, download))
}

fn probe(project: &Project, script: &str) -> bool {
    Project::output(project.command("sh").args(["-c", script])).is_ok()
}

fn debian_packages(missing: &[&Package]) -> Vec<&'static str> {
    missing.iter().flat_map(|package| package.debian.split(' ')).collect::<BTreeSet<_>>().into_iter().collect()
}

fn describe_missing(missing: &[&Package]) -> String {
    let names: Vec<_> = missing.iter().map(|package| package.name).collect();
    format!(
        "these programs are missing: {}. On Debian, install them with:\n  \
         sudo apt-get update && sudo apt-get install --no-install-recommends {}",
        names.join(", "),
        debian_packages(missing).join(" ")
    )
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
    let (dir, bin) = (cache_dir()?.join(format!("{program}-{version}")), cache_dir()?.join("bin"));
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
        symlink(&installed, bin.join(program)).with_context(|| format!("cannot link {}", installed.display()))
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
    let package = format!("node-{}", platform.trim());
    let mut npm = project.command("npm");
    npm.args(["install", "--ignore-scripts", &format!("{package}@{}", download.version), "--prefix", "."]);
    Project::output(npm.current_dir(dir)).context("install Node.js 20 or later from https://nodejs.org")?;
    Ok(dir.join("node_modules").join(package).join("bin/node"))
}

/// Downloads Go's toolchain module, as Go 1.21 and later do when they switch versions.
fn install_go(project: &Project, download: &Download, dir: &Path) -> Result<PathBuf> {
    let go = |args: &[&str]| Project::output(project.command("go").args(args).current_dir(dir).env("GOMODCACHE", dir));
    let platform = go(&["env", "GOOS", "GOARCH"])?.trim().replace('\n', "-");
    let module = format!("golang.org/toolchain@v0.0.1-go{}.{platform}", download.version);
    go(&["mod", "download", "-modcacherw", &module]).context("install Go 1.24 or later from https://go.dev/dl")?;
    // A module has no executable files.
    let root = dir.join(module);
    for programs in [root.join("bin"), root.join("pkg/tool").join(platform.replace('-', "_"))] {
        for entry in fs::read_dir(&programs).with_context(|| format!("cannot list {}", programs.display()))? {
            fs::set_permissions(entry?.path(), fs::Permissions::from_mode(0o755))?;
        }
    }
    Ok(root.join("bin/go"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_command_installs_everything_that_is_missing() {
        let missing: Vec<_> = PACKAGES.iter().filter(|it| [Tool::Java, Tool::Go].contains(&it.tool)).collect();
        let message = describe_missing(&missing);
        assert!(message.contains("missing: a JDK, Maven, Go."), "{message}");
        assert!(message.ends_with("recommends default-jdk-headless golang-go maven"), "{message}");
    }
}
