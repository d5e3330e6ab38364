//! Runs wasm-bindgen: `skylark-bindgen TARGET NAME FILE.wasm DIR [--strip]`. This tool is built from the same Cargo.lock as the
//! `wasm-bindgen` crate that the wasm crate links, so their versions always match.
//!
//! It is a separate package so that only wasm builds compile its dependencies.

use anyhow::{Context, Result, bail};
use std::env;
use wasm_bindgen_cli_support::Bindgen;

fn main() -> Result<()> {
    let args: Vec<String> = env::args().skip(1).collect();
    let [target, name, module, out_dir, flags @ ..] = args.as_slice() else {
        bail!("usage: skylark-bindgen TARGET NAME FILE.wasm DIR [--strip]");
    };
    let mut bindgen = Bindgen::new();
    match target.as_str() {
        "web" => bindgen.web(true)?,
        "bundler" => bindgen.bundler(true)?,
        "nodejs" => bindgen.nodejs(true)?,
        other => bail!("invalid `target` {other:?} in wasm-pack.toml; use web, bundler or nodejs"),
    };
    bindgen
        .input_path(module)
        .out_name(name)
        .typescript(true)
        .remove_name_section(flags == ["--strip"])
        .generate(out_dir)
        .with_context(|| format!("cannot generate bindings for {module}"))
}
