//! `cargo xtask manual`: builds the manual as a static site with search, using mdBook.
//!
//! The site has the pages under docs and those in the repository's root. docs/README.md is its table of contents.

use crate::links;
use crate::project::{Project, copy_file, make_dir, remove_dir, sources};
use crate::tidy::has_extension;
use crate::tools::{self, Tool};
use anyhow::{Result, ensure};
use std::fs;
use std::path::{MAIN_SEPARATOR, Path};

/// Build the manual as a static site, in target/manual.
#[derive(clap::Args)]
#[command(after_help = "Example: cargo xtask manual")]
pub(crate) struct ManualArgs {}

const INDEX: &str = "docs/README.md";

/// mdBook's default preprocessors would rename each README.md, but not the links to it.
const CONFIG: &str = r#"book.title = "Skylark"
build = { create-missing = false, use-default-preprocessors = false }
output.html = { no-section-label = true, print.enable = false, playground.runnable = false }
"#;

pub(crate) fn run(project: &Project, _args: &ManualArgs) -> Result<()> {
    let site = project.target.join("manual");
    build(project, &site)?;
    project.print(&format!("- open {}", site.join("index.html").display()));
    Ok(())
}

/// Builds the site into the directory `site`.
pub(crate) fn build(project: &Project, site: &Path) -> Result<()> {
    tools::ensure(project, &[Tool::Mdbook])?;
    let book = project.target.join("manual-source");
    remove_dir(&book)?;
    let paths = copy_pages(project, &book.join("src"), is_in_site)?;
    let paths: Vec<&str> = paths.iter().map(String::as_str).collect();
    fs::write(book.join("src/SUMMARY.md"), summary(&fs::read_to_string(project.root.join(INDEX))?, &paths)?)?;
    fs::write(book.join("book.toml"), CONFIG)?;
    project.run(project.command("mdbook").env("MDBOOK_LOG", "warn").arg("build").arg(&book).arg("--dest-dir").arg(site))
}

/// Writes the npm package's README into `package`, with the manual's pages, the OpenAPI file and the tutorial's app.
pub(crate) fn add_to_package(project: &Project, package: &Path) -> Result<()> {
    remove_dir(&package.join("docs"))?;
    remove_dir(&package.join("examples"))?;
    copy_pages(project, package, is_in_package)?;
    copy_file(&project.root.join("wasm/npm/README.md"), &package.join("README.md"))
}

/// Copies the selected files into `dir`, without their links to other files. Returns their paths.
fn copy_pages(project: &Project, dir: &Path, is_selected: fn(&str) -> bool) -> Result<Vec<String>> {
    let files = sources(&project.root)?;
    let paths = files.iter().filter_map(|file| file.strip_prefix(&project.root).ok()?.to_str());
    let paths: Vec<String> = paths.map(|path| path.replace(MAIN_SEPARATOR, "/")).filter(|it| is_selected(it)).collect();
    let is_copied = |target: &str| paths.iter().any(|path| path == target);
    for path in &paths {
        let source = project.root.join(path);
        let copy = dir.join(path);
        make_dir(copy.parent().unwrap_or(dir))?;
        if has_extension(path, "md") {
            fs::write(copy, links::keep_links(path, &fs::read_to_string(source)?, is_copied))?;
        } else {
            copy_file(&source, &copy)?;
        }
    }
    Ok(paths)
}

fn is_in_package(path: &str) -> bool {
    // Running the app leaves its secrets and its store in the same directory.
    let is_source = ["md", "mjs", "js", "html", "css"].iter().any(|extension| has_extension(path, extension));
    (path.starts_with("docs/") && (has_extension(path, "md") || has_extension(path, "yaml")))
        || (path.starts_with("examples/private-chat/") && is_source)
}

fn is_in_site(path: &str) -> bool {
    path.starts_with("docs/") || (has_extension(path, "md") && !path.contains('/'))
}

/// Converts the index to mdBook's table of contents, which must list every page of `paths`.
fn summary(index: &str, paths: &[&str]) -> Result<String> {
    let mut summary = format!("# Summary\n\n[Skylark](README.md)\n[Contents]({INDEX})\n");
    for line in index.lines().skip(1) {
        summary += &(line.replace("## ", "# ").replace("](", "](docs/").replace("docs/../", "") + "\n");
        if line.contains("reference/api/") {
            let modules = paths.iter().filter_map(|path| Some((path.split_once("/api/skylark-mq.")?.1, path)));
            let name = |file: &str| format!("skylark-mq/{file}").replace("/md", "").replace(".md", "");
            summary.extend(modules.map(|(file, path)| format!("  - [{}]({path})\n", name(file))));
        }
    }
    for path in paths.iter().filter(|path| has_extension(path, "md")) {
        ensure!(summary.contains(&format!("]({path})")), "{INDEX} does not list {path}; add a link to it");
    }
    Ok(summary)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_lists_every_page() {
        let index = "# Manual\n\n## Start\n\n- [Security](../SECURITY.md)\n- [API](reference/api/README.md)\n";
        let mut paths = vec!["SECURITY.md", "docs/reference/api/skylark-mq.md", "docs/reference/api/skylark-mq.tab.md"];
        let text = summary(index, &paths).expect("a complete index");
        assert!(
            text.contains("\n# Start\n") && text.contains("  - [skylark-mq](") && text.contains("[skylark-mq/tab](")
        );
        paths.push("CHANGELOG.md");
        assert!(summary(index, &paths).is_err_and(|error| error.to_string().contains("does not list CHANGELOG.md")));
    }
}
