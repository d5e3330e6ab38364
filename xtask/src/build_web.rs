//! `cargo xtask build-web` and `pack`: build the npm package that wasm-pack.toml describes, and pack it into a tarball.
//!
//! The modules go to `target/npm/skylark-mq/wasm/NAME.{js,d.ts,wasm}`, and `tsc` compiles wasm/npm/src into the same
//! package. That directory holds the [`Quality`] that was built last, so every task builds it before it uses it.
//!
//! Only `build-web`, `dist` and the release tier check the size limits, so that another compiler cannot fail a user's install.

use crate::node::Node;
use crate::project::{Project, copy_dir, copy_file, hash_files, hash_text, make_dir, remove_dir, stdout_of};
use crate::tools::{self, Tool};
use crate::wasm_target::{self, TARGET};
use crate::{manual, play, wasm};
use anyhow::{Context, Result, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Deserialize;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::{fs, iter, thread};

const EMBED_SCRIPT: &str = "xtask/src/embed.mjs";
const TARBALL: &str = concat!("skylark-mq-", env!("CARGO_PKG_VERSION"), ".tgz");

/// Build the npm package into target/npm/skylark-mq, and check its size.
#[derive(clap::Args)]
#[command(after_help = "Examples:\n  cargo xtask build-web\n  cargo xtask build-web client")]
pub(crate) struct BuildWebArgs {
    /// Modules from wasm-pack.toml to build (default: all, and the console of `skylark-mq up`).
    modules: Vec<String>,
}

/// Build the npm package and write its tarball to target/npm.
#[derive(clap::Args)]
#[command(after_help = "Example: cargo xtask pack && npm install ./target/npm/skylark-mq-VERSION.tgz")]
pub(crate) struct PackArgs {}

/// The kind of build of the wasm modules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Quality {
    /// One module with all features, without LTO or wasm-opt, stands in for every variant of a crate.
    Development,
    /// Each variant is compiled, optimized and measured, as it ships.
    Release,
}

impl Quality {
    /// Returns the name of the Cargo profile.
    pub(crate) fn profile(self) -> &'static str {
        if self == Self::Release { "wasm" } else { "wasm-dev" }
    }
}

/// Contents of wasm-pack.toml.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Config {
    #[serde(rename = "crate")]
    package: String,
    target: String,
    /// LLVM's options for link-time optimization.
    pub(crate) llvm_args: String,
    pub(crate) wasm_opt: Vec<String>,
    /// Maximum size of the tarball, in bytes.
    tarball_limit: u64,
    pub(crate) variants: BTreeMap<String, Variant>,
}

impl Config {
    /// Returns the crate from which `variant` is built.
    pub(crate) fn package_of<'a>(&'a self, variant: &'a Variant) -> &'a str {
        variant.package.as_ref().unwrap_or(&self.package)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(crate) struct Variant {
    /// Replaces [`Config::package`].
    #[serde(rename = "crate")]
    package: Option<String>,
    #[serde(default)]
    pub(crate) features: Vec<String>,
    /// Replaces [`Config::llvm_args`].
    llvm_args: Option<String>,
    #[serde(default)]
    inline: bool,
    #[serde(default)]
    embed: bool,
    /// Maximum size of the module and its JavaScript glue, in bytes after Brotli compression.
    limit: u64,
}

/// Output of measure.mjs.
#[derive(Deserialize)]
struct ModuleSizes {
    raw: u64,
    gzip: u64,
    brotli: u64,
    imports: Vec<String>,
}

pub(crate) fn run(project: &Project, args: &BuildWebArgs) -> Result<()> {
    build(project, Quality::Release, &args.modules)?;
    check_modules(project, &args.modules)?;
    if args.modules.is_empty() { play::bundle(project) } else { Ok(()) }
}

/// Builds the npm package with the named `modules`, or with all if none is named. [`play::bundle`] adds the console.
pub(crate) fn build(project: &Project, quality: Quality, modules: &[String]) -> Result<()> {
    let mut config = read_config(project)?;
    if let Some(unknown) = modules.iter().find(|name| !config.variants.contains_key(*name)) {
        bail!("wasm-pack.toml has no module `{unknown}`");
    }
    config.variants.retain(|name, _| modules.is_empty() || modules.contains(name));
    tools::ensure(project, &[Tool::Wasm])?;
    let node = Node::set_up(project)?;
    let bound = project.target.join("wasm-build/bound").join(quality.profile());
    make_dir(&bound)?;
    match quality {
        Quality::Development => build_development(project, &config, &bound)?,
        Quality::Release => build_release(project, &node, &config, &bound)?,
    }
    let package = package_dir(project);
    // An earlier build may have left files that no longer belong to the package.
    remove_dir(&package)?;
    make_dir(&package.join("wasm"))?;
    let variants = read_config(project)?.variants;
    for entry in fs::read_dir(&bound)? {
        let name = entry?.file_name();
        if variants.contains_key(name.to_string_lossy().split('.').next().unwrap_or_default()) {
            copy_file(&bound.join(&name), &package.join("wasm").join(name))?;
        }
    }
    compile_typescript(project, &node, &package)?;
    // The conversion needs the glue of every module.
    if modules.is_empty() { add_commonjs(project, &package) } else { Ok(()) }
}

fn build_development(project: &Project, config: &Config, dir: &Path) -> Result<()> {
    let packages: BTreeSet<_> = config.variants.values().map(|variant| config.package_of(variant)).collect();
    packages.into_iter().try_for_each(|package| build_all_features(project, config, package, dir))
}

/// Builds `package` once, and uses the result for each of its variants.
fn build_all_features(project: &Project, config: &Config, package: &str, dir: &Path) -> Result<()> {
    let variants: Vec<_> = config.variants.iter().filter(|(_, it)| config.package_of(it) == package).collect();
    let (first, _) = variants.first().context("no variant uses the crate")?;
    let bindgen = wasm::bindgen(project)?;
    let module = compile(project, Quality::Development, package, "all variants", &["--all-features"])?;
    let inputs = hash_files(&[&module, &project.root.join("wasm-pack.toml"), &project.root.join(EMBED_SCRIPT)])?;
    project.step_if_changed(&format!("bind {package}"), &dir.join(format!("{first}.wasm")), inputs, || {
        let all = dir.with_extension("all");
        // Function names are a third of the module, and the server limits the bytes that it holds for one client.
        project.run(project.command(bindgen).args([&config.target, "all"]).arg(&module).arg(&all).arg("--strip"))?;
        let glue = fs::read_to_string(all.join("all.js")).context("cannot read the bindings")?;
        // Each variant gets its own copy of the glue, which holds the state of one instance of the module.
        for (name, variant) in variants {
            let file = format!("{name}.wasm");
            copy_file(&all.join("all_bg.wasm"), &dir.join(&file))?;
            copy_file(&all.join("all.d.ts"), &dir.join(format!("{name}.d.ts")))?;
            fs::write(dir.join(format!("{name}.js")), glue.replace("all_bg.wasm", &file))?;
            write_inline_module(variant, &dir.join(&file))?;
            write_embedded_module(project, Quality::Development, variant, &dir.join(file))?;
        }
        Ok(())
    })
}

/// Compiles one module at a time, because cargo locks its directory, and optimizes each while the next one compiles.
fn build_release(project: &Project, node: &Node, config: &Config, dir: &Path) -> Result<()> {
    let cargo_turn = Mutex::new(());
    let build = |name: &str, variant: &Variant, bindgen: &Path| {
        let module = dir.join(format!("{name}.wasm"));
        let package = config.package_of(variant);
        let features = variant.features.join(",");
        let llvm_args = format!("-Cllvm-args={}", variant.llvm_args.as_ref().unwrap_or(&config.llvm_args));
        let mut options = vec!["--no-default-features", "--features", &features];
        // Cargo writes every variant to the same file, so it cannot tell which variants are up to date.
        let mut inputs = hash_sources(project, package, &options)?;
        options.extend(["--", &llvm_args]);
        inputs ^=
            hash_text(&format!("{:?}", (&options, variant.inline, variant.embed, &config.target, &config.wasm_opt)));
        project.step_if_changed(&format!("build {name}.wasm"), &module, inputs, || {
            let turn = cargo_turn.lock().unwrap_or_else(PoisonError::into_inner);
            let compiled = compile(project, Quality::Release, package, name, &options)?;
            let own_copy = compiled.with_file_name(format!("{name}.compiled.wasm"));
            copy_file(&compiled, &own_copy)?;
            drop(turn);
            bind(project, node, bindgen, config, name, &own_copy, dir)?;
            write_inline_module(variant, &module)?;
            write_embedded_module(project, Quality::Release, variant, &module)
        })
    };
    let bindgen = wasm::bindgen(project)?;
    // The largest modules go first, so that little remains to do after the last one has compiled.
    let mut variants: Vec<_> = config.variants.iter().collect();
    variants.sort_by_key(|(_, variant)| Reverse(variant.limit));
    let queue = Mutex::new(variants.into_iter());
    let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
    let work = || iter::from_fn(next).try_for_each(|(name, variant)| build(name, variant, &bindgen));
    thread::scope(|scope| {
        let workers = [(); 3].map(|()| scope.spawn(work));
        workers.into_iter().try_for_each(|worker| worker.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

/// Hashes the compiler, the scripts, and the sources of the crates that `package` has with the feature flags `options`.
fn hash_sources(project: &Project, package: &str, options: &[&str]) -> Result<u64> {
    let mut tree = wasm_target::cargo(project, "tree");
    let tree = Project::output(tree.args(["--package", package, "--edges=normal", "--prefix=none"]).args(options))?;
    let mut paths: Vec<_> =
        ["Cargo.toml", "Cargo.lock", "xtask/src/minify.mjs", EMBED_SCRIPT].map(|it| project.root.join(it)).into();
    // The line of a local crate ends with its directory in parentheses.
    let dirs = tree.lines().filter_map(|line| line.split_once(" (")?.1.strip_suffix(')')).map(Path::new);
    paths.extend(dirs.filter(|dir| dir.is_absolute()).flat_map(|dir| [dir.join("src"), dir.join("Cargo.toml")]));
    let compiler = stdout_of("rustc", &["-vV"]).unwrap_or_default();
    Ok(hash_files(&paths.iter().map(PathBuf::as_path).collect::<Vec<_>>())? ^ hash_text(&compiler))
}

pub(crate) fn pack(project: &Project, _args: &PackArgs) -> Result<()> {
    build(project, Quality::Release, &[])?;
    play::bundle(project)?;
    let dir = project.web_target().join("npm");
    project.print(&format!("  {}", write_tarball(project, &dir)?.display()));
    Ok(())
}

/// Packs the package that is already built into `dir`, and returns the path of the tarball.
pub(crate) fn write_tarball(project: &Project, dir: &Path) -> Result<PathBuf> {
    let package = package_dir(project);
    let tarball = dir.join(TARBALL);
    make_dir(dir)?;
    manual::add_to_package(project, &package)?;
    let mut npm = project.command("npm");
    npm.current_dir(&package).args(["pack", "--ignore-scripts", "--silent", "--pack-destination"]).arg(dir);
    Project::output(&mut npm)?;
    if !tarball.exists() {
        bail!(
            "{} was not created: the version in wasm/npm/package.json differs from the one in Cargo.toml",
            tarball.display()
        );
    }
    Ok(tarball)
}

/// Prints the size of the tarball in `dir`, and fails if it exceeds its limit.
pub(crate) fn check_tarball(project: &Project, dir: &Path) -> Result<()> {
    let size = fs::metadata(dir.join(TARBALL))?.len();
    let limit = read_config(project)?.tarball_limit;
    project.print(&format!("  the tarball: {size} bytes (limit {limit})"));
    ensure!(size <= limit, "the tarball is {size} bytes, which exceeds its limit of {limit} in wasm-pack.toml");
    Ok(())
}

/// Checks the named `modules` of the built package, or all if none is named.
pub(crate) fn check_modules(project: &Project, modules: &[String]) -> Result<()> {
    let config = read_config(project)?;
    let dir = package_dir(project).join("wasm");
    let mut variants = config.variants.iter().filter(|(name, _)| modules.is_empty() || modules.contains(name));
    variants.try_for_each(|(name, variant)| check(project, name, variant, &dir.join(format!("{name}.wasm"))))
}

/// Returns the directory of the built package.
pub(crate) fn package_dir(project: &Project) -> PathBuf {
    project.web_target().join("npm/skylark-mq")
}

pub(crate) fn read_config(project: &Project) -> Result<Config> {
    let path = project.root.join("wasm-pack.toml");
    let text = fs::read_to_string(&path).context("cannot read wasm-pack.toml")?;
    toml::from_str(&text).context("wasm-pack.toml")
}

/// Compiles `package` as a wasm module, passing `options` to `cargo rustc`, and returns the module's path.
pub(crate) fn compile(
    project: &Project,
    quality: Quality,
    package: &str,
    purpose: &str,
    options: &[&str],
) -> Result<PathBuf> {
    project.step(&format!("compile {package} for {purpose}"), || {
        let mut cargo = wasm_target::cargo(project, "rustc");
        // LTO and LLVM's options need a build without an rlib.
        cargo.args(["--quiet", "--profile", quality.profile(), "--package", package, "--lib", "--crate-type=cdylib"]);
        project.run(cargo.args(options))
    })?;
    let file = format!("{}.wasm", package.replace('-', "_"));
    Ok(project.target.join("wasm-build").join(TARGET).join(quality.profile()).join(file))
}

/// Generates bindings for a compiled module and optimizes it. Writes `NAME.js`, `NAME.d.ts` and `NAME.wasm` to `dir`.
fn bind(
    project: &Project,
    node: &Node,
    bindgen: &Path,
    config: &Config,
    name: &str,
    compiled: &Path,
    dir: &Path,
) -> Result<()> {
    let mut bind = project.command(bindgen);
    bind.args([&config.target, name]).arg(compiled).arg(dir);
    project.run(&mut bind)?;

    // wasm-bindgen names the module NAME_bg.wasm, but the package uses NAME.wasm.
    let bound = dir.join(format!("{name}_bg.wasm"));
    let module = dir.join(format!("{name}.wasm"));
    node.optimize(project, &config.wasm_opt, &bound, &module)?;
    let glue = dir.join(format!("{name}.js"));
    let text = fs::read_to_string(&glue).with_context(|| format!("cannot read {}", glue.display()))?;
    fs::write(&glue, text.replace(&format!("{name}_bg.wasm"), &format!("{name}.wasm")))?;
    project.run(project.command("node").arg(project.root.join("xtask/src/minify.mjs")).arg(&glue).arg(&module))?;
    fs::remove_file(bound)?;
    fs::remove_file(dir.join(format!("{name}_bg.wasm.d.ts")))?;
    Ok(())
}

/// Writes `NAME.inline.js`, a script that embeds the module in base64, if the variant has one.
fn write_inline_module(variant: &Variant, module: &Path) -> Result<()> {
    if !variant.inline {
        return Ok(());
    }
    let base64 = BASE64_STANDARD.encode(fs::read(module)?);
    fs::write(module.with_extension("inline.js"), format!("export const base64 = \"{base64}\";\n"))?;
    fs::write(
        module.with_extension("inline.d.ts"),
        "/** The wasm module of the same name, in base64. */\nexport declare const base64: string;\n",
    )?;
    Ok(())
}

/// Writes `NAME.embedded.cjs`, the compressed copy for server-side bundles, if the variant has one.
fn write_embedded_module(project: &Project, quality: Quality, variant: &Variant, module: &Path) -> Result<()> {
    if !variant.embed {
        return Ok(());
    }
    let brotli_quality = if quality == Quality::Release { "11" } else { "2" };
    project.run(project.command("node").arg(EMBED_SCRIPT).arg(module).arg(brotli_quality))
}

/// Prints the size of one wasm build variant. Fails if it exceeds its size limit, or if it imports from `env`, which
/// indicates an unresolved C symbol.
fn check(project: &Project, name: &str, variant: &Variant, module: &Path) -> Result<()> {
    let mut measure = project.command("node");
    let json = Project::output(measure.arg("xtask/src/measure.mjs").arg(module).arg(module.with_extension("js")))?;
    let sizes: ModuleSizes = serde_json::from_str(&json).context("measure.mjs")?;
    let limit = variant.limit;
    project.print(&format!(
        "  {name}.wasm with JS glue: {} bytes, gzip {}, brotli {} (limit {limit})",
        sizes.raw, sizes.gzip, sizes.brotli
    ));
    if sizes.imports.iter().any(|from| from == "env") {
        bail!(
            "{name}.wasm imports from `env`: a dependency expects a C library; find it with `cargo tree -p skylark-wasm`"
        );
    }
    if sizes.brotli > limit {
        bail!(
            "{name}.wasm with JS glue is {} bytes after brotli, which exceeds its limit of {limit} in wasm-pack.toml",
            sizes.brotli
        );
    }
    Ok(())
}

/// Compiles wasm/npm/src into the package and copies in the other files that npm publishes.
fn compile_typescript(project: &Project, node: &Node, package: &Path) -> Result<()> {
    let source = project.root.join("wasm/npm");
    project.step("compile wasm/npm (tsc)", || {
        // Only the development server may use Node's types, so it is a separate project.
        [&source.join("src/up"), &source].into_iter().try_for_each(|dir| {
            project.run(node.tool(project, "typescript", "tsc").arg("--project").arg(dir).arg("--outDir").arg(package))
        })
    })?;
    project.run(project.command("node").arg("xtask/src/vendor.mjs").arg(package))?;
    copy_ws(project, &package.join("up/ws"))?;
    for (from, name) in [(&source, "package.json"), (&project.root, "LICENSE")] {
        copy_file(&from.join(name), &package.join(name))?;
    }
    Ok(())
}

/// Copies the `ws` package into `dir`, without its `exports` field, which is not valid in a nested package.json.
fn copy_ws(project: &Project, dir: &Path) -> Result<()> {
    copy_dir(&project.root.join("node_modules/ws"), dir)?;
    let path = dir.join("package.json");
    let mut manifest: BTreeMap<String, serde_json::Value> = serde_json::from_slice(&fs::read(&path)?)?;
    manifest.remove("exports");
    Ok(fs::write(path, serde_json::to_string_pretty(&manifest)?)?)
}

fn add_commonjs(project: &Project, package: &Path) -> Result<()> {
    project.step("convert wasm/npm to CommonJS (rolldown)", || {
        project.run(project.command("node").arg("xtask/src/commonjs.mjs").arg(package))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn committed_config_parses() {
        let config: Config = toml::from_str(include_str!("../../wasm-pack.toml")).expect("wasm-pack.toml");
        assert!(config.variants["client"].limit < config.variants["broker"].limit);
    }
}
