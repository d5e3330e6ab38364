//! Collects the license notices of the third-party code in each file of a release: crates, npm packages, Rust's
//! standard library and musl.
//!
//! Invariant: every bundled package is listed with a license text. A package without one fails the release.

use super::cross;
use crate::audit::NpmLock;
use crate::project::{Project, copy_file, sources, stdout_of};
use crate::wasm_target::TARGET as WASM_TARGET;
use anyhow::{Context, Result, bail};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

/// musl's copyright notice, from Debian's musl-tools. rustup ships musl without it.
const MUSL_NOTICE: &str = "/usr/share/doc/musl-tools/copyright";

/// License texts by package. A key has the form `NAME VERSION (LICENSE)`.
type Packages = BTreeMap<String, Vec<String>>;

pub(super) struct Notices {
    /// The crates in the wasm modules, and the playground's npm packages.
    playground: Packages,
    /// The server's crates, and musl.
    server: Packages,
    /// The notice file of Rust's standard library.
    rust: PathBuf,
}

impl Notices {
    pub(super) fn collect(project: &Project) -> Result<Self> {
        let metadata = cross::packages(project)?;
        let mut playground = crates(project, &metadata, "skylark-wasm", WASM_TARGET)?;
        playground.extend(crates(project, &metadata, "skylark-codecs", WASM_TARGET)?);
        playground.extend(crates(project, &metadata, "skylark-sim", WASM_TARGET)?);
        playground.extend(npm_packages(project)?);
        let musl = read(MUSL_NOTICE.as_ref()).context("reinstall the musl-tools package")?;
        let mut server = Packages::from([("musl libc (MIT)".into(), vec![musl])]);
        for arch in cross::ARCHITECTURES {
            server.extend(crates(project, &metadata, "skylark", &cross::linux_target(arch))?);
        }
        let sysroot = stdout_of("rustc", &["--print", "sysroot"]).context("cannot get the compiler's sysroot")?;
        let rust = Path::new(&sysroot).join("share/doc/rust/COPYRIGHT-library.html");
        if !rust.exists() {
            bail!("{} is missing; build the release with a toolchain from rustup", rust.display());
        }
        Ok(Self { playground, server, rust })
    }

    pub(super) fn write_for_playground(&self, dir: &Path) -> Result<()> {
        self.write(dir, &[&self.playground])
    }

    pub(super) fn write_for_server(&self, dir: &Path) -> Result<()> {
        self.write(dir, &[&self.playground, &self.server])
    }

    fn write(&self, dir: &Path, parts: &[&Packages]) -> Result<()> {
        let packages = parts.iter().flat_map(|part| (*part).clone()).collect();
        fs::write(dir.join("THIRD-PARTY-NOTICES.txt"), render(&packages)?).context("cannot write the notices")?;
        copy_file(&self.rust, &dir.join("THIRD-PARTY-NOTICES-rust.html"))
    }
}

/// Returns the third-party crates that `package` links on `target`, with any of its features.
fn crates(project: &Project, metadata: &[Value], package: &str, target: &str) -> Result<Packages> {
    let mut tree = project.cargo();
    tree.args(["tree", "--locked", "--all-features", "--edges=normal,no-proc-macro", "--prefix=none"]);
    let tree = Project::output(tree.args(["--package", package, "--target", target]))?;
    let apache = read(&project.root.join("LICENSE"))?;
    let mut found = Packages::new();
    // Only the workspace's own crates have no source.
    for package in metadata.iter().filter(|package| !package["source"].is_null()) {
        let [name, version, license, manifest] =
            ["name", "version", "license", "manifest_path"].map(|key| package[key].as_str().unwrap_or_default());
        let id = [name, &format!("v{version}")];
        if tree.lines().any(|line| line.split(' ').take(2).eq(id)) {
            let texts = license_texts(&Path::new(manifest).with_file_name(""), license, &apache)?;
            found.insert(format!("{name} {version} ({license})"), texts);
        }
    }
    Ok(found)
}

/// Returns the third-party npm packages that the playground may bundle.
fn npm_packages(project: &Project) -> Result<Packages> {
    let lock: NpmLock = serde_json::from_str(&read(&project.root.join("package-lock.json"))?)?;
    let apache = read(&project.root.join("LICENSE"))?;
    let mut found = Packages::new();
    for (path, package) in &lock.packages {
        let Some((_, name)) = path.rsplit_once("node_modules/") else { continue };
        // Vite is a build tool, but adds its module loader to the bundle.
        if package.ships() || name == "vite" {
            let texts = license_texts(&project.root.join(path), &package.license, &apache)?;
            found.insert(format!("{name} {} (npm, {})", package.version, package.license), texts);
        }
    }
    Ok(found)
}

/// Returns the license and notice files in a package's directory, including those of code that the package vendors. A
/// package without such files gets the text `apache`, if its `license` expression offers Apache-2.0.
fn license_texts(dir: &Path, license: &str, apache: &str) -> Result<Vec<String>> {
    let texts: Vec<String> =
        sources(dir)?.iter().filter(|path| is_license_file(path)).map(|path| read(path)).collect::<Result<_>>()?;
    if !texts.is_empty() {
        return Ok(texts);
    }
    if license.split('/').flat_map(|choices| choices.split(" OR ")).any(|choice| choice == "Apache-2.0") {
        return Ok(vec![apache.to_owned()]);
    }
    bail!("{} has no license file for its license `{license}`; use a version that has one", dir.display())
}

fn is_license_file(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    // The second prefix covers both spellings of "license".
    ["copying", "licen", "copyright", "notice", "unlicense"].iter().any(|prefix| name.starts_with(prefix))
        && path.extension().is_none_or(|extension| extension != "rs" && extension != "js")
}

/// Formats the notices. Each distinct text appears once, below the packages that it applies to.
fn render(packages: &Packages) -> Result<String> {
    let mut by_text: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (package, texts) in packages {
        for text in texts {
            by_text.entry(text.trim_matches('\n')).or_default().push(package);
        }
    }
    let mut sections: Vec<_> = by_text.into_iter().collect();
    sections.sort_by(|(_, one), (_, other)| one.cmp(other));
    let mut out = String::from(
        "Skylark includes the third-party software listed below. Each license text follows the packages that it applies \
         to.\nTHIRD-PARTY-NOTICES-rust.html covers Rust's standard library.\n",
    );
    let rule = "=".repeat(80);
    for (text, mut packages) in sections {
        packages.dedup();
        write!(out, "\n{rule}\n{}\n{rule}\n\n{text}\n", packages.join("\n"))?;
    }
    Ok(out)
}

fn read(path: &Path) -> Result<String> {
    let bytes = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(String::from_utf8_lossy(&bytes).replace("\r\n", "\n"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::project::{make_dir, remove_dir};

    #[test]
    fn every_package_needs_a_license_text() {
        let dir = std::env::temp_dir().join(format!("xtask-notices-{}", std::process::id()));
        make_dir(&dir.join("vendored")).expect("create a directory");
        fs::write(dir.join("license.rs"), "code").expect("write a file");
        for offered in ["Apache-2.0/MIT", "MIT OR Apache-2.0"] {
            assert_eq!(license_texts(&dir, offered, "apache").expect("the standard text"), ["apache"]);
        }
        for other in ["MIT", "Apache-2.0 AND ISC", ""] {
            assert!(license_texts(&dir, other, "apache").is_err(), "{other}");
        }
        fs::write(dir.join("LICENSE-MIT"), "own\r\n").expect("write a file");
        fs::write(dir.join("vendored/NOTICE.txt"), "vendored").expect("write a file");
        assert_eq!(license_texts(&dir, "MIT", "apache").expect("the package's texts"), ["own\n", "vendored"]);
        remove_dir(&dir).expect("clean up");
    }

    #[test]
    fn shared_text_appears_once_below_all_its_packages() {
        let texts = |texts: &[&str]| texts.iter().map(ToString::to_string).collect();
        let packages =
            Packages::from([("a 1".into(), texts(&["SHARED", "OWN"])), ("b 2".into(), texts(&["SHARED\n"]))]);
        let notices = render(&packages).expect("formatted notices").replace(&"=".repeat(80), "=");
        assert!(notices.ends_with("\n=\na 1\n=\n\nOWN\n\n=\na 1\nb 2\n=\n\nSHARED\n"), "{notices}");
    }
}
