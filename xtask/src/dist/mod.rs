//! `cargo xtask dist`: builds the files of a release into target/dist.
//!
//! `cross` compiles the server for each platform, `notices` collects the licenses of bundled code, and `smoke` runs each
//! unpacked archive.
//!
//! Invariant: target/dist exists only if every check of the last run passed.

mod cross;
mod notices;
mod smoke;

use crate::project::{Project, copy_dir, copy_file, make_dir, remove_dir, sources};
use crate::{build_web, manual, play};
use anyhow::{Context, Result};
use notices::Notices;
use std::fs;
use std::path::PathBuf;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Build and check the files of a release, in target/dist.
#[derive(clap::Args)]
#[command(after_help = "Example: cargo xtask dist\n\n\
    Runs on Debian or Ubuntu. The command first checks for its cross-compilation tools, and prints how to install \
    those that are missing.")]
pub(crate) struct DistArgs {}

pub(crate) fn run(project: &Project, _args: &DistArgs) -> Result<()> {
    cross::check_tools()?;
    let output = project.web_target().join("dist");
    let work = project.web_target().join("dist.new");
    remove_dir(&output)?;
    remove_dir(&work)?;
    let release = Release { project, staging: work.join("staging"), files: work.join("files") };
    make_dir(&release.files)?;

    play::build_page(project, build_web::Quality::Release)?;
    build_web::check_modules(project, &[])?;
    let notices = project.step("collect the license notices", || Notices::collect(project))?;
    project.step("pack the npm package", || release.pack_npm(&notices))?;
    project.step("pack the playground", || release.pack_site(&notices))?;
    cross::check_macos(project)?;
    cross::build_linux(project)?;
    for arch in cross::ARCHITECTURES {
        let archive = release.pack_server(arch, &notices)?;
        project.step(&format!("unpack and run the {arch} archive"), || smoke::check(project, &archive, arch))?;
    }
    let names = release.write_checksums()?;

    fs::rename(&release.files, &output).with_context(|| format!("cannot create {}", output.display()))?;
    remove_dir(&work)?;
    project.print(&format!("- the release is in {}:\n  {}\n  SHA256SUMS", output.display(), names.join("\n  ")));
    Ok(())
}

/// A release that is being assembled.
struct Release<'a> {
    project: &'a Project,
    /// Holds one directory per archive, with that archive's contents.
    staging: PathBuf,
    /// Holds the finished files.
    files: PathBuf,
}

impl Release<'_> {
    fn pack_npm(&self, notices: &Notices) -> Result<()> {
        let dir = self.staging.join("npm");
        copy_dir(&build_web::package_dir(self.project), &dir)?;
        // package.json publishes the whole `wasm` directory. The notices cover the console too.
        notices.write_for_playground(&dir.join("wasm"))?;
        let mut npm = self.project.command("npm");
        npm.current_dir(dir).args(["pack", "--ignore-scripts", "--silent", "--pack-destination"]).arg(&self.files);
        self.project.run(&mut npm)
    }

    fn pack_site(&self, notices: &Notices) -> Result<()> {
        let name = format!("skylark-playground-{VERSION}");
        let dir = self.staging.join(&name);
        copy_dir(&play::www(self.project), &dir)?;
        manual::build(self.project, &dir.join("manual"))?;
        notices.write_for_playground(&dir)?;
        self.archive(&name).map(drop)
    }

    fn pack_server(&self, arch: &str, notices: &Notices) -> Result<PathBuf> {
        let name = format!("skylark-{VERSION}-linux-{arch}");
        let dir = self.staging.join(&name);
        make_dir(&dir)?;
        copy_file(&cross::binary(self.project, arch), &dir.join("skylark"))?;
        copy_file(&self.project.root.join("deploy/skylark.service"), &dir.join("skylark.service"))?;
        fs::write(dir.join("README.txt"), include_str!("README.txt"))?;
        notices.write_for_server(&dir)?;
        self.archive(&name)
    }

    /// Adds Skylark's license to the staged directory `name`, packs it as `NAME.tar.gz`, and returns the archive's path.
    fn archive(&self, name: &str) -> Result<PathBuf> {
        copy_file(&self.project.root.join("LICENSE"), &self.staging.join(name).join("LICENSE"))?;
        let archive = self.files.join(format!("{name}.tar.gz"));
        let mut tar = self.project.command("tar");
        // The archive must not depend on the builder's user or umask.
        tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mode=u+rw,go=rX", "-czf"]);
        self.project.run(tar.arg(&archive).arg("-C").arg(&self.staging).arg(name))?;
        Ok(archive)
    }

    /// Writes `SHA256SUMS`, and returns the names of the files that it lists.
    fn write_checksums(&self) -> Result<Vec<String>> {
        let paths = sources(&self.files)?;
        let names: Vec<String> =
            paths.iter().filter_map(|path| path.file_name()).map(|name| name.to_string_lossy().into_owned()).collect();
        let sums = Project::output(self.project.command("sha256sum").current_dir(&self.files).args(&names))?;
        fs::write(self.files.join("SHA256SUMS"), sums).context("cannot write SHA256SUMS")?;
        Ok(names)
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn archive_has_one_directory_and_a_checksum() {
        let dir = std::env::temp_dir().join(format!("xtask-dist-{}", std::process::id()));
        let project = Project::at(&dir);
        let release = Release { project: &project, staging: dir.join("staging"), files: dir.join("files") };
        for path in [dir.join("www/assets"), release.files.clone()] {
            make_dir(&path).expect("create a directory");
        }
        for name in ["LICENSE", "www/assets/a.js"] {
            fs::write(dir.join(name), name).expect("write a file");
        }
        copy_dir(&dir.join("www"), &release.staging.join("site")).expect("copy the files");
        let archive = release.archive("site").expect("pack the archive");
        let listing = Project::output(project.command("tar").arg("-tzf").arg(archive)).expect("list the archive");
        assert_eq!(listing, "site/\nsite/LICENSE\nsite/assets/\nsite/assets/a.js\n");

        assert_eq!(release.write_checksums().expect("write the checksums"), ["site.tar.gz"]);
        let verified =
            Project::output(project.command("sha256sum").current_dir(&release.files).args(["-c", "SHA256SUMS"]));
        assert!(verified.expect("matching checksums").starts_with("site.tar.gz"));
        remove_dir(&dir).expect("clean up");
    }
}
