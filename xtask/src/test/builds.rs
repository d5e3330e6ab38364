//! The artifacts that suites share. Each is built once: the first thread that needs it builds it, and the others wait.

use super::{Tier, nextest};
use crate::build_web::{self, Quality};
use crate::node::Node;
use crate::project::Project;
use crate::toolchain::WasmToolchain;
use crate::tools::Tool;
use crate::{play, sim, wasm};
use anyhow::{Result, anyhow};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Build {
    NpmDependencies,
    WasmStd,
    Tests,
    Server,
    Simulator,
    Package,
    Lab,
    Page,
    WasmTests,
}

impl Build {
    fn description(self) -> &'static str {
        match self {
            Self::NpmDependencies => "npm dependencies",
            Self::WasmStd => "std for wasm32",
            Self::Tests => "native tests",
            Self::Server => "server",
            Self::Simulator => "simulator",
            Self::Package => "npm package",
            Self::Lab => "simulator as wasm",
            Self::Page => "playground",
            Self::WasmTests => "wasm tests",
        }
    }

    fn dependencies(self, tier: Tier) -> &'static [Self] {
        match self {
            Self::Package | Self::Lab => &[Self::NpmDependencies, Self::WasmStd],
            Self::Page => &[Self::Package, Self::Lab],
            Self::WasmTests => &[Self::WasmStd],
            // Only the shipped server embeds the playground.
            Self::Server if tier == Tier::Release => &[Self::Page],
            _ => &[],
        }
    }

    /// Returns the tools that this build and its dependencies need.
    pub(super) fn tools(self, tier: Tier) -> Vec<Tool> {
        let own = match self {
            Self::NpmDependencies => Some(Tool::Node),
            Self::WasmStd => Some(Tool::Wasm),
            Self::Tests => Some(Tool::Nextest),
            _ => None,
        };
        self.dependencies(tier).iter().flat_map(|build| build.tools(tier)).chain(own).collect()
    }
}

/// The duration or the error of a build, set when it finishes.
type BuildResult = Arc<OnceLock<Result<Duration, String>>>;

pub(crate) struct Builds {
    project: Project,
    pub(super) tier: Tier,
    results: Mutex<BTreeMap<Build, BuildResult>>,
}

impl Builds {
    pub(crate) fn new(project: &Project, tier: Tier) -> Self {
        // Builds yield to running tests, and take precedence over background suites.
        Self { project: project.with_niceness(10), tier, results: Mutex::default() }
    }

    /// Returns once `build` and its dependencies are done.
    pub(crate) fn wait_for(&self, build: Build) -> Result<()> {
        let cell = Arc::clone(self.results.lock().unwrap_or_else(PoisonError::into_inner).entry(build).or_default());
        let result = cell.get_or_init(|| self.run(build).map_err(|error| format!("{error:#}")));
        result.as_ref().map(drop).map_err(|error| anyhow!("cannot build the {}: {error}", build.description()))
    }

    fn run(&self, build: Build) -> Result<Duration> {
        build.dependencies(self.tier).iter().try_for_each(|dependency| self.wait_for(*dependency))?;
        let (project, quality, start) = (&self.project, self.quality(), Instant::now());
        match build {
            Build::NpmDependencies => drop(Node::set_up(project)?),
            Build::WasmStd => drop(WasmToolchain::find_or_set_up(project)?),
            Build::Tests => nextest::build(project)?,
            Build::Server if quality == Quality::Release => drop(play::build_release(project, true)?),
            Build::Server => drop(sim::build_checked(project, "skylark")?),
            Build::Simulator => drop(sim::build_checked(project, "skylark-sim")?),
            Build::Package => build_web::build(project, quality, &[])?,
            Build::Lab => sim::build_wasm(project, quality)?,
            Build::Page => {
                play::bundle(project)?;
                play::add_lab(project, quality)?;
                build_web::write_tarball(project, &project.web_target().join("test-package"))?;
            }
            Build::WasmTests => project
                .step("build the wasm tests", || project.run(wasm::tests(project)?.args(["--quiet", "--no-run"])))?,
        }
        Ok(start.elapsed())
    }

    pub(super) fn quality(&self) -> Quality {
        if self.tier == Tier::Release { Quality::Release } else { Quality::Development }
    }

    /// Returns the path of the `skylark` binary that [`Build::Server`] makes.
    pub(super) fn server(&self) -> PathBuf {
        self.project.target.join(if self.tier == Tier::Release { "release" } else { sim::PROFILE }).join("skylark")
    }

    /// Returns the description and duration of each successful build.
    pub(super) fn durations(&self) -> Vec<(&'static str, Duration)> {
        let results = self.results.lock().unwrap_or_else(PoisonError::into_inner);
        results.iter().filter_map(|(build, cell)| Some((build.description(), *cell.get()?.as_ref().ok()?))).collect()
    }
}
