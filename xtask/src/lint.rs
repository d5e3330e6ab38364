//! The `lint` suite: Biome lints and checks the formatting of TypeScript and JavaScript files.
//!
//! Files written before the project adopted Biome are exempt, and biome.json lists each of them as `!PATH`.
//! `cargo xtask tidy` requires every exemption to name an existing file, so that a pattern or a leftover entry cannot
//! exempt a new file.

use crate::node::Node;
use crate::project::Project;
use crate::tidy::Violation;
use anyhow::{Context, Result};
use serde_json::Value;

const CONFIG: &str = "biome.json";

pub(crate) fn run(project: &Project) -> Result<()> {
    let mut biome = Node::set_up(project)?.tool(project, "@biomejs/biome", "biome");
    project
        .run(biome.args(["ci", "--error-on-warnings", "--colors=off"]))
        .context("run `npx biome check --write` to fix the formatting and apply the safe fixes")
}

/// Checks that every exemption in biome.json names one of `files`, given as `(path, text)` pairs.
pub(crate) fn check_exemptions(files: &[(String, String)]) -> Vec<(&'static str, Violation)> {
    let text = files.iter().find(|(path, _)| path == CONFIG).map_or("", |(_, text)| text);
    let config: Value = serde_json::from_str(text).unwrap_or_default();
    let Some(includes) = config["files"]["includes"].as_array() else {
        let message = "cannot read `files.includes`; the file must exist and be plain JSON".to_owned();
        return vec![(CONFIG, Violation { line: 0, message })];
    };
    let exempt =
        includes.iter().filter(|entry| *entry != "!!target").filter_map(|entry| entry.as_str()?.strip_prefix('!'));
    exempt
        .filter(|exempt| files.iter().all(|(path, _)| path != exempt))
        .map(|exempt| {
            let line = text.lines().position(|line| line.contains(&format!("\"!{exempt}\""))).map_or(0, |i| i + 1);
            (CONFIG, Violation { line, message: format!("the exempt file {exempt} does not exist; remove the entry") })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violation_lines(config: &str) -> Vec<usize> {
        let files = [(CONFIG, config), ("old.ts", "")].map(|(path, text)| (path.to_owned(), text.to_owned()));
        check_exemptions(&files).iter().map(|(_, violation)| violation.line).collect()
    }

    #[test]
    fn exemption_must_name_an_existing_file() {
        let config = |entries: &str| format!("{{\"files\": {{\"includes\": [\"**/*.ts\",\n{entries}]}}}}");
        assert_eq!(violation_lines(&config("\"!old.ts\"")), [0; 0]);
        assert_eq!(violation_lines(&config("\"!old.ts\",\n\"!deleted.ts\",\n\"!www/**\"")), [3, 4]);
    }

    #[test]
    fn unreadable_config_is_reported() {
        assert_eq!(violation_lines("{"), [0]);
    }
}
