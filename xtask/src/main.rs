//! Development commands: `cargo xtask play`, `test`, `pack` and others.
//!
//! Each task has its own module, and this file only parses arguments. The shared modules are `project` (paths, running
//! commands, progress output), `tools` (other programs), `toolchain` (the wasm32 compiler) and `node` (npm packages).
//! Tasks write their output under `target/`, except `play`, whose broker stores messages in `./data`, and `install`.

mod admin_layers;
mod audit;
mod bench;
mod build_web;
mod cache;
mod client_exports;
mod dist;
mod floors;
mod fuzz;
mod guarantees;
mod import_cycles;
mod install;
mod links;
mod lint;
mod manual;
mod native;
mod node;
mod play;
mod project;
mod readme;
mod sim;
mod soak;
mod terminology;
mod test;
mod tidy;
mod tools;
mod tuples;
mod wasm;
mod wasm_target;

use clap::{Parser, Subcommand};
use project::Project;

/// Development commands for Skylark. Each command sets up its own prerequisites.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", after_help = "Example: cargo xtask play")]
struct Args {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    Play(play::PlayArgs),
    Install(install::InstallArgs),
    Dist(dist::DistArgs),
    Test(test::TestArgs),
    /// Install the programs that `cargo xtask test --all` needs. System packages need root on Debian.
    Setup,
    Bench(bench::BenchArgs),
    Pack(build_web::PackArgs),
    Manual(manual::ManualArgs),
    Tidy(tidy::TidyArgs),
    Audit(audit::AuditArgs),
    Sim(sim::SimArgs),
    Soak(soak::SoakArgs),
    Fuzz(fuzz::FuzzArgs),
    BuildWeb(build_web::BuildWebArgs),
    BuildPage(play::PageArgs),
    Wasm(wasm::WasmArgs),
}

fn main() {
    let task = Args::parse().task;
    let outcome = Project::find().and_then(|project| match task {
        Task::Play(args) => play::run(&project, &args),
        Task::Install(args) => install::run(&project, &args),
        Task::Dist(args) => dist::run(&project, &args),
        Task::Test(args) => test::run(&project, &args),
        Task::Setup => test::set_up(&project),
        Task::Bench(args) => bench::run(&project, &args),
        Task::Pack(args) => build_web::pack(&project, &args),
        Task::Manual(args) => manual::run(&project, &args),
        Task::Tidy(args) => tidy::run(&project, &args),
        Task::Audit(args) => audit::run(&project, &args),
        Task::Sim(args) => sim::run(&project, &args),
        Task::Soak(args) => soak::run(&project, &args),
        Task::Fuzz(args) => fuzz::run(&project, &args),
        Task::BuildWeb(args) => build_web::run(&project, &args),
        Task::BuildPage(args) => play::run_page(&project, &args),
        Task::Wasm(args) => wasm::run(&project, &args),
    });
    if let Err(error) = outcome {
        eprintln!("error: {error:#}");
        std::process::exit(1);
    }
}
