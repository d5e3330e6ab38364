//! `cargo xtask build-page --dev`: the development build of the playground, which `play` serves.
//!
//! The release build compiles, optimizes and measures one wasm module per variant. This build compiles a single
//! module with all features, without LTO or wasm-opt, for all variants. The page is published before the Lab's module,
//! which the playground loads only when the Lab is opened.
//!
//! Invariant: this build has its own output directory (target/dev-page), Cargo profile and step names, so it neither
//! replaces nor invalidates anything that `pack`, `install`, `dist` or the tests use.

use crate::node::Node;
use crate::project::{Project, hash_files, make_dir};
use crate::toolchain::{TARGET, WasmToolchain};
use crate::{build_web, play, wasm};
use anyhow::{Context, Result};
use std::fs;
use std::path::{Path, PathBuf};
use std::thread::{self, ScopedJoinHandle};

const PROFILE: &str = "wasm-dev";
/// The Vite configuration, relative to www/.
const VITE_CONFIG: &str = "../xtask/src/dev-page.vite.mjs";
/// The name of the wasm module that all variants share.
const MODULE: &str = "all";

/// Returns the directory of the finished playground.
pub(crate) fn www(project: &Project) -> PathBuf {
    output_dir(project).join("www")
}

fn output_dir(project: &Project) -> PathBuf {
    project.web_target().join("dev-page")
}

pub(crate) fn build(project: &Project) -> Result<()> {
    let node = Node::set_up(project)?;
    let toolchain = WasmToolchain::find_or_set_up(project)?;
    let config = build_web::read_config(project)?;
    thread::scope(|scope| {
        let bindgen = scope.spawn(|| wasm::bindgen(project));
        let module = compile(project, &toolchain, &config.package, "--all-features")?;
        let lab = scope.spawn(|| compile(project, &toolchain, "skylark-sim", "--no-default-features"));
        let package = output_dir(project).join("npm");
        bind(project, &join(bindgen)?, &config, &module, &package.join("wasm"))?;
        build_web::compile_typescript(project, &node, &package)?;
        bundle(project, &package)?;
        project.print("- the playground is ready");

        // Rename the module into place, because the server may be serving it.
        let new = output_dir(project).join("lab.wasm.new");
        copy_without_names(&join(lab)?, &new)?;
        fs::rename(&new, www(project).join("lab.wasm")).context("cannot add the Lab's module to the playground")?;
        project.print("- the playground's Lab is ready");
        Ok(())
    })
}

fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Compiles `package` as a wasm module and returns the module's path. `features` is a cargo flag.
fn compile(project: &Project, toolchain: &WasmToolchain, package: &str, features: &str) -> Result<PathBuf> {
    project.step(&format!("compile {package} (development build)"), || {
        let mut cargo = toolchain.cargo(project, "rustc");
        cargo.args(["--quiet", "--profile", PROFILE, "--package", package, features]);
        project.run(cargo.args(["--lib", "--crate-type", "cdylib"]))
    })?;
    let file = format!("{}.wasm", package.replace('-', "_"));
    Ok(project.target.join("wasm-build").join(TARGET).join(PROFILE).join(file))
}

/// Generates the bindings once, and writes the files of every variant to `dir`.
fn bind(project: &Project, bindgen: &Path, config: &build_web::Config, module: &Path, dir: &Path) -> Result<()> {
    let inputs = hash_files(&[module, &project.root.join("wasm-pack.toml")])?;
    project.step_if_changed("generate bindings (development build)", dir, inputs, || {
        let bound = output_dir(project).join("bindings");
        project.run(project.command(bindgen).args([&config.target, MODULE]).arg(module).arg(&bound))?;
        let glue = fs::read_to_string(bound.join(format!("{MODULE}.js"))).context("cannot read the bindings")?;
        make_dir(dir)?;
        // Each variant gets its own copy of the glue, which holds the state of one instance of the module.
        for (name, variant) in &config.variants {
            let file = format!("{name}.wasm");
            copy_without_names(&bound.join(format!("{MODULE}_bg.wasm")), &dir.join(&file))?;
            fs::write(dir.join(format!("{name}.js")), glue.replace(&format!("{MODULE}_bg.wasm"), &file))?;
            if variant.inline {
                build_web::write_inline_module(&dir.join(file))?;
            }
        }
        Ok(())
    })
}

/// Copies a wasm module without its function names, which are a third of its size. The server limits the bytes that it holds
/// for one client, and the playground downloads several modules at once.
fn copy_without_names(from: &Path, to: &Path) -> Result<()> {
    let module = fs::read(from).with_context(|| format!("cannot read {}", from.display()))?;
    let module = without_names(&module).with_context(|| format!("{} is not a wasm module", from.display()))?;
    fs::write(to, module).with_context(|| format!("cannot write {}", to.display()))
}

/// Returns `module` without its `name` section, or `None` if it is truncated.
fn without_names(module: &[u8]) -> Option<Vec<u8>> {
    const CUSTOM_SECTION: u8 = 0;
    let (preamble, mut rest) = module.split_at_checked(8)?;
    let mut output = preamble.to_vec();
    // Each section has an ID, a length in LEB128, and its contents.
    while let Some((&id, after_id)) = rest.split_first() {
        let digits = after_id.iter().position(|byte| byte & 0x80 == 0)? + 1;
        let len = after_id[..digits].iter().rev().fold(0, |len, byte| len << 7 | usize::from(byte & 0x7f));
        let (section, remaining) = rest.split_at_checked(1 + digits + len)?;
        if id != CUSTOM_SECTION || !section[1 + digits..].starts_with(b"\x04name") {
            output.extend_from_slice(section);
        }
        rest = remaining;
    }
    Some(output)
}

fn bundle(project: &Project, package: &Path) -> Result<()> {
    let (source, lock) = (project.root.join("www"), project.root.join("package-lock.json"));
    let inputs = hash_files(&[&source, &source.join(VITE_CONFIG), package, &lock])?;
    project.step_if_changed(
        "bundle the playground (development build)",
        &www(project).join("index.html"),
        inputs,
        || play::run_vite(project, &["--config", VITE_CONFIG, "--logLevel", "error"], &www(project)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_name_section_is_removed() {
        let code = [&b"\0asm\x01\0\0\0\x0a\x82\x01"[..], &[7; 130]].concat();
        let (names, other) = (&b"\0\x06\x04name\x01"[..], &b"\0\x02\x01a"[..]);
        assert_eq!(without_names(&[&code, names, other].concat()), Some([&code, other].concat()));
        assert_eq!(without_names(&code[..100]), None);
    }
}
