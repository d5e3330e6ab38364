//! The artifacts that suites share. Each is built once: the first thread that needs it builds it, and the others wait.

use super::{Tier, nextest};
use crate::build_web::{self, Quality};
use crate::native::{self, TestBinary};
use crate::node::Node;
use crate::project::Project;
use crate::tools::Tool;
use crate::{play, sim};
use anyhow::{Result, anyhow};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Build {
    NpmDependencies,
    Tests,
    Nextest,
    DebugSimulator,
    Server,
    Simulator,
    Package,
    Console,
    Lab,
    Page,
}

impl Build {
    fn description(self) -> &'static str {
        match self {
            Self::NpmDependencies => "npm dependencies",
            Self::Tests => "native tests",
            Self::Nextest => "test list for nextest",
            Self::DebugSimulator => "unoptimized simulator",
            Self::Server => "server",
            Self::Simulator => "simulator",
            Self::Package => "npm package",
            Self::Lab => "simulator as wasm",
            Self::Console => "playground",
            Self::Page => "playground with the Lab, and the tarball",
        }
    }

    fn dependencies(self, tier: Tier) -> &'static [Self] {
        match self {
            Self::Package | Self::Lab => &[Self::NpmDependencies],
            Self::Nextest | Self::DebugSimulator => &[Self::Tests],
            Self::Console => &[Self::Package],
            Self::Page => &[Self::Console, Self::Lab],
            // Only the shipped server embeds the playground.
            Self::Server if tier == Tier::Release => &[Self::Page],
            _ => &[],
        }
    }

    /// Returns the tools that this build and its dependencies need.
    pub(super) fn tools(self, tier: Tier) -> Vec<Tool> {
        let own = match self {
            Self::NpmDependencies => Some(Tool::Node),
            Self::Package | Self::Lab => Some(Tool::Wasm),
            Self::Nextest => Some(Tool::Nextest),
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
    test_binaries: OnceLock<Vec<TestBinary>>,
}

impl Builds {
    pub(crate) fn new(project: &Project, tier: Tier) -> Self {
        // Builds yield to running tests, and take precedence over background suites.
        Self { project: project.with_niceness(10), tier, results: Mutex::default(), test_binaries: OnceLock::new() }
    }

    /// Returns once `build` and its dependencies are done.
    pub(crate) fn wait_for(&self, build: Build) -> Result<()> {
        let cell = Arc::clone(self.results.lock().unwrap_or_else(PoisonError::into_inner).entry(build).or_default());
        let result = cell.get_or_init(|| self.run(build).map_err(|error| format!("{error:#}")));
        result.as_ref().map(drop).map_err(|error| anyhow!("cannot build the {}: {error}", build.description()))
    }

    fn run(&self, build: Build) -> Result<Duration> {
        build.dependencies(self.tier).iter().try_for_each(|dependency| self.wait_for(*dependency))?;
        let project = &self.project;
        let quality = self.quality();
        let start = Instant::now();
        match build {
            Build::NpmDependencies => {
                let _lock = play::lock_page_build(project)?;
                Node::set_up(project)?;
            }
            Build::Tests => drop(self.test_binaries.set(native::build_tests(project)?)),
            Build::Nextest => nextest::build(project)?,
            Build::DebugSimulator => native::build_binary(project, "skylark-sim")?,
            Build::Server if quality == Quality::Release => drop(play::build_release(project, true)?),
            Build::Server => drop(sim::build_checked(project, "skylark")?),
            Build::Simulator => drop(sim::build_checked(project, "skylark-sim")?),
            Build::Package => build_web::build(project, quality, &[])?,
            Build::Lab => sim::build_wasm(project, quality)?,
            Build::Console => play::bundle(project)?,
            Build::Page => {
                play::add_lab(project, quality)?;
                build_web::write_tarball(project, &project.web_target().join("test-package"))?;
            }
        }
        Ok(start.elapsed())
    }

    pub(super) fn quality(&self) -> Quality {
        if self.tier == Tier::Release { Quality::Release } else { Quality::Development }
    }

    /// Returns the path of the `skylark` binary under test.
    pub(crate) fn server(&self) -> PathBuf {
        match self.tier {
            Tier::Basic => native::binary(&self.project, "skylark"),
            Tier::Release => self.project.target.join("release/skylark"),
            _ => self.project.target.join(sim::PROFILE).join("skylark"),
        }
    }

    /// Returns the result of [`Build::Tests`].
    pub(super) fn test_binaries(&self) -> &[TestBinary] {
        self.test_binaries.get().map_or(&[], Vec::as_slice)
    }

    /// Returns the description and duration of each successful build.
    pub(super) fn durations(&self) -> Vec<(&'static str, Duration)> {
        let results = self.results.lock().unwrap_or_else(PoisonError::into_inner);
        results.iter().filter_map(|(build, cell)| Some((build.description(), *cell.get()?.as_ref().ok()?))).collect()
    }
}
