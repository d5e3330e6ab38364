//! Selects the suites and tests for `cargo xtask test --changed` from the paths that differ from a base commit.
//!
//! [`RULES`] names the tests that cover each part of the tree most directly; `--all` finds what they miss. A
//! file without a rule, such as a manifest, selects every suite.

use super::Selected;
use super::suites::{SUITES, suite_of_browser_file, suite_of_module};
use crate::project::Project;
use crate::tidy::has_extension;
use crate::tools::{self, Tool};
use anyhow::{Context, Result};
use std::collections::{BTreeMap, BTreeSet};

/// A path prefix, and the tests that a change below it selects. The first rule that matches applies. A selector is one
/// of:
///
/// - `SUITE`, or `SUITE:TEXT` for the tests whose name contains the text, or whose package it names
/// - `mod:NAME` for a module in tests/tests, or `web:NAME` for a file in tests/browser
///
/// `*` stands for the name that follows the prefix in the path.
const RULES: &[(&str, &str)] = &[
    (
        "core/broker/src/upkeep/replication/",
        "unit sim:seeds raft mod:failover mod:raft_faults mod:raft_membership mod:raft_peers mod:replicated_state mod:clusters",
    ),
    ("core/broker/src/messaging/deferred/", "unit sim:seeds mod:transactions mod:deferred_interop mod:kill9"),
    ("core/broker/src/messaging/lite/", "unit sim:seeds mod:lite mod:http_topics mod:rust_client"),
    ("core/broker/src/tests/", "unit:skylark-broker"),
    (
        "core/broker/src/",
        "unit sim:seeds mod:admin mod:grpc mod:http_topics mod:kill9 mod:lite mod:log_cap mod:retention mod:rust_client mod:java mod:pop",
    ),
    ("core/client/src/", "unit sim:seeds wasm mod:rust_client"),
    (
        "core/store/src/",
        "unit sim mod:backup mod:full_disk mod:kill9 mod:log_cap mod:power mod:retention mod:stores mod:store_interop",
    ),
    (
        "core/src/",
        "unit sim:seeds no_std variants mod:admin mod:malformed mod:registration mod:rust_client mod:java mod:go",
    ),
    ("core/bridge/", "unit:skylark-bridge sim:seeds mod:bridge web:bridge"),
    ("core/grpc/", "unit:skylark-grpc no_std mod:grpc grpc"),
    ("core/http/", "unit:skylark-http mod:http_topics"),
    ("core/namesrv/", "unit sim:seeds mod:admin mod:registration"),
    ("core/broker/tests/", "unit"),
    ("core/tests/", "unit"),
    ("tests/cluster/src/", "unit"),
    ("tests/cluster/", "unit:skylark-test-cluster"),
    ("native/src/cli/commands/cluster/", "unit:cli:: mod:clusters mod:cluster_admin"),
    (
        "native/tools/src/commands/migrate/",
        "unit:skylark-tools mod:cli_migrate mod:migrate_cutover mod:migrate_interop",
    ),
    ("native/tools/src/commands/", "unit:skylark-tools unit:cli:: server:cli_ mod:tutorial"),
    ("native/src/cli/", "unit:cli:: server:cli_ mod:peers mod:tutorial"),
    ("native/tools/src/bridge_driver/", "unit:bridge mod:bridge"),
    ("native/src/server/grpc/", "unit:server:: mod:grpc grpc"),
    (
        "native/store/",
        "unit:skylark-file-store sim mod:backup mod:full_disk mod:kill9 mod:power mod:retention mod:stores",
    ),
    ("native/", "unit mod:drain mod:grpc mod:http_topics mod:malformed mod:one_port mod:relay mod:tls mod:tokens"),
    (
        "admin/",
        "unit mod:incidents mod:message_states mod:mqadmin server:cli_ web:apply web:commands web:incidents web:operator",
    ),
    ("client/", "unit doc mod:rust_client"),
    ("wasm/npm/src/up/", "web:up web:web-apps"),
    ("wasm/npm/test/", "wasm"),
    ("wasm/npm/README.md", "wasm:docs"),
    ("wasm/", "unit:skylark-wasm wasm variants api-docs npm web:tab web:kept web:only-copy web:full-store web:outbox"),
    ("www/src/views/access/", "page web:user-access web:users"),
    ("www/src/views/edges/", "page web:map"),
    ("www/src/ui/diagram/", "page web:lab web:map web:visitor"),
    ("www/src/views/lessons/", "page web:learn"),
    ("www/src/views/manual/", "page web:manual"),
    ("www/manual-plugin.ts", "page web:manual"),
    ("www/types-plugin.ts", "page web:editor"),
    ("www/src/views/record/", "page web:editor"),
    ("www/src/script/", "page web:editor"),
    ("www/src/views/storage/", "page web:stores"),
    ("www/src/views/", "page web:*"),
    ("www/src/learn/", "page web:learn"),
    ("www/src/lab/", "page web:lab"),
    ("www/src/offline.ts", "page web:offline web:static-site"),
    ("www/test/", "page"),
    ("www/", "page web:first-page web:places web:layout"),
    ("tests/sim/", "sim determinism"),
    ("tests/tests/", "mod:*"),
    ("tests/browser/packaging/next/", "web:next"),
    ("tests/browser/packaging/", "web:packaging"),
    ("tests/browser/shop-load.mjs", "operations web:grow"),
    ("tests/browser/", "web:*"),
    ("tests/java/", "java interop raft operations"),
    ("tests/grpc/", "grpc"),
    ("tests/go/", "go"),
    ("tests/bench/", "bench-smoke"),
    ("tests/src/", "server java interop grpc raft go"),
    ("docs/reference/openapi.yaml", "web:openapi"),
    ("docs/reference/api/", "api-docs"),
    ("docs/clients/from-", "wasm:docs"),
    ("docs/clients/javascript-brokers.md", "wasm:docs web:test-runners"),
    ("docs/clients/javascript", "wasm:docs"),
    ("docs/reference/javascript.md", "wasm:docs"),
    ("docs/clients/rust.md", "doc"),
    ("docs/reference/cli.md", "unit:cli::reference"),
    ("docs/reference/configuration.md", "unit:cli::reference"),
    ("docs/internals/releasing.md", "unit:xtask"),
    ("docs/operate/backup.md", "mod:backup mod:cluster_backup"),
    ("docs/operate/deploy.md", "tidy mod:deploy"),
    ("docs/operate/production.md", "tidy web:production web:grow"),
    ("docs/operate/grow.md", "tidy web:grow"),
    ("docs/start/web-apps.md", "web:web-apps"),
    ("docs/operate/migrate-from-apache.md", "tidy mod:migrate_interop"),
    ("docs/clients/java-and-go.md", "tidy mod:java"),
    ("docs/", "tidy"),
    ("README.md", "tidy web:readme"),
    ("README.zh.md", "tidy"),
    ("deploy/", "mod:deploy mod:incidents web:proxy"),
    ("examples/grpc/", "mod:grpc_examples"),
    ("examples/", "wasm web:opentelemetry web:point-of-sale web:private-chat"),
    ("xtask/", "unit:xtask"),
    (".github/", "unit:xtask"),
];

/// Returns the suites for the files that differ from `base`.
pub(super) fn select(project: &Project, base: Option<&str>) -> Result<Vec<Selected>> {
    tools::ensure(project, &[Tool::Git])?;
    let git = |args: &[&str]| Project::output(project.command("git").args(args));
    let merge_base = |revision| git(&["merge-base", "HEAD", revision]);
    let commit = match base {
        Some(base) => merge_base(base).context("--changed needs the name of a commit")?,
        None => ["@{upstream}", "origin/HEAD", "main"]
            .into_iter()
            .find_map(|revision| merge_base(revision).ok())
            .context("cannot find the branch that this one started from; name it with --changed=REV")?,
    };
    let changed = git(&["diff", "-z", "--name-only", "--no-renames", commit.trim(), "--"])?
        + &git(&["ls-files", "-z", "--others", "--exclude-standard"])?;
    let paths: Vec<&str> = changed.split_terminator('\0').collect();
    println!("- changed files since {:.8}: {}", commit, paths.len());

    let exists = |path: &str| project.root.join(path).exists();
    let mut selection = Selection::default();
    for path in paths {
        selection.add_path(path, &exists);
        if has_extension(path, "md") {
            // Tests that compare a page with the product name it in a string. `git grep` fails if there is none.
            let from_root = format!("\"{path}\"");
            let relative = format!("../{path}\"");
            let readers = git(&["grep", "-lF", "-e", &from_root, "-e", &relative, "--", "tests", "core/*tests/*"]);
            for reader in readers.unwrap_or_default().lines() {
                // A unit test reads the page, but the code beside that test has not changed.
                selection.add_rule(if reader.starts_with("core/") { "core/tests/" } else { reader }, &exists);
            }
        }
    }
    Ok(selection.suites())
}

/// The selected suites by name, each with the texts that select its tests. An empty text selects all.
#[derive(Default)]
struct Selection(BTreeMap<&'static str, BTreeSet<String>>);

impl Selection {
    fn add_path(&mut self, path: &str, exists: &dyn Fn(&str) -> bool) {
        if has_extension(path, "rs") {
            self.add("clippy", "");
        } else if ["ts", "tsx", "js", "mjs"].iter().any(|extension| has_extension(path, extension)) {
            self.add("lint", "");
        } else if has_extension(path, "toml") || path.ends_with("package.json") {
            return self.add_all();
        }
        self.add_rule(path, exists);
    }

    fn add_rule(&mut self, path: &str, exists: &dyn Fn(&str) -> bool) {
        let Some((rest, selectors)) = RULES.iter().find_map(|(prefix, it)| Some((path.strip_prefix(prefix)?, it)))
        else {
            if !has_extension(path, "md") {
                println!("- {path} selects every suite, because the path map has no rule for it");
                self.add_all();
            }
            return;
        };
        for selector in selectors.split(' ') {
            let (kind, text) = selector.split_once(':').unwrap_or((selector, ""));
            let name = if text == "*" { rest.split(['/', '.']).next().unwrap_or_default() } else { text };
            match kind {
                "mod" if exists(&format!("tests/tests/{name}.rs")) || exists(&format!("tests/tests/{name}")) => {
                    // These files have no tests of their own.
                    if ["cases", "crash", "main"].contains(&name) {
                        self.add_rule("tests/src/", exists);
                    } else {
                        self.add(suite_of_module(name), &format!("{name}::"));
                    }
                }
                "mod" => {}
                "web" if exists(&format!("tests/browser/{name}.test.mjs")) => {
                    self.add(suite_of_browser_file(name), &format!("{name}.test"));
                }
                // A support file, a deleted test, or a view without a test file of its name.
                "web" => ["browser", "npm"].into_iter().for_each(|suite| self.add(suite, "")),
                suite => self.add(suite, name),
            }
        }
    }

    fn add(&mut self, suite: &'static str, text: &str) {
        self.0.entry(suite).or_default().insert(text.to_owned());
    }

    fn add_all(&mut self) {
        SUITES.iter().filter(|suite| !suite.release_only).for_each(|suite| self.add(suite.name, ""));
    }

    fn suites(mut self) -> Vec<Selected> {
        self.add("fmt", "");
        self.add("tidy", "");
        let texts = |texts: BTreeSet<String>| if texts.contains("") { Vec::new() } else { Vec::from_iter(texts) };
        SUITES.iter().filter_map(|suite| Some((suite, texts(self.0.remove(suite.name)?)))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn exists(path: &str) -> bool {
        Path::new("..").join(path).exists()
    }

    fn selected(paths: &[&str]) -> String {
        let mut selection = Selection::default();
        for path in paths {
            selection.add_path(path, &exists);
        }
        let suites = selection.suites().into_iter().skip(2);
        suites.map(|(suite, only)| format!("{}({})", suite.name, only.join(" "))).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn paths_select_their_tests() {
        assert_eq!(selected(&["SECURITY.md", "docs/concepts/edge.md", "docs/images/lab.png"]), "");
        assert_eq!(selected(&["tests/tests/raft/faults.rs"]), "clippy() raft(raft::)");
        assert_eq!(selected(&["www/src/views/topics/list.tsx"]), "lint() page() browser(topics.test)");
        assert_eq!(selected(&["tests/browser/npm.test.mjs", "tests/browser/support.mjs"]), "lint() browser() npm()");
        assert_eq!(selected(&["core/Cargo.toml"]), selected(&["unknown"]));
        assert!(selected(&["unknown"]).contains("deny() clippy() sim()"));
    }

    #[test]
    fn rules_name_existing_paths_and_tests() {
        for (prefix, selectors) in RULES {
            assert!(!prefix.ends_with('/') || exists(prefix), "{prefix}");
            for selector in selectors.split(' ').filter(|selector| !selector.ends_with('*')) {
                let found = match selector.split_once(':').unwrap_or((selector, "")) {
                    ("mod", name) => {
                        exists(&format!("tests/tests/{name}.rs")) || exists(&format!("tests/tests/{name}"))
                    }
                    ("web", name) => exists(&format!("tests/browser/{name}.test.mjs")),
                    (name, _) => SUITES.iter().any(|suite| suite.name == name),
                };
                assert!(found, "{prefix}: {selector}");
            }
        }
    }
}
