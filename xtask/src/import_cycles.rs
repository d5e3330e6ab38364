//! Checks that the modules in `core/broker/src/` have no import cycles.
//!
//! That directory has two kinds of files. Handler files contain `impl` blocks of `Broker` or of a borrowed context. State
//! files define data structures and must not mention `Broker`. The imports of state files must not form a cycle
//! between the modules of a floor. Handler files are exempt, because they call each other through methods, which need no
//! import. `floors` checks the imports between floors.

use std::collections::{BTreeMap, BTreeSet};

use crate::tidy::{Violation, code_lines, words};

pub(crate) const BROKER_DIR: &str = "core/broker/src/";

/// For each module, the modules that it imports, with the file and line of the first import.
type Imports<'f> = BTreeMap<&'f str, BTreeMap<&'f str, (&'f str, usize)>>;

/// Reports, for each module that is in a cycle, the import that starts the cycle.
pub(crate) fn check(files: &[(String, String)]) -> Vec<(&str, Violation)> {
    let broker_files: Vec<(&str, &str, &str, &str)> = files
        .iter()
        .filter_map(|(path, text)| {
            let (floor, module_path) = path.strip_prefix(BROKER_DIR)?.strip_suffix(".rs")?.split_once('/')?;
            Some((floor, module_path.trim_end_matches("/mod"), path.as_str(), text.as_str()))
        })
        // Tests may import anything.
        .filter(|(_, _, path, _)| !path.ends_with("tests.rs") && !path.contains("/tests/"))
        .collect();
    let mut imports = Imports::new();
    let mut violations = Vec::new();
    for (floor, module_path, path, text) in broker_files {
        let text = text.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let is_handler = |line: &str| line.ends_with(" Broker<S> {") || line.ends_with("Context<'_, S> {");
        if text.lines().any(|line| line.starts_with("impl") && is_handler(line)) {
            continue;
        }
        let module = module_path.split('/').next().unwrap_or_default();
        // A file refers to its floor with one `super::` per nesting level, or from the crate root.
        let prefixes = ["super::".repeat(module_path.split('/').count()), format!("crate::{floor}::")];
        for (line, code) in code_lines(text) {
            if words(&code.replace("Kind::Broker", "")).any(|word| word == "Broker") {
                let message =
                    "a state file names `Broker`; move this code to a file with `impl Broker` handlers".to_owned();
                violations.push((path, Violation { line, message }));
            }
            let names = prefixes.iter().flat_map(|prefix| suffixes_after(&code, prefix)).flat_map(imported_modules);
            for other in names.filter_map(|name| find_module(files, floor, name)).filter(|other| *other != module) {
                imports.entry(module).or_default().entry(other).or_insert((path, line));
            }
        }
    }
    for module in imports.keys() {
        let Some(chain) = shortest_cycle(&imports, module) else { continue };
        let (path, line) = imports[module][chain[1]];
        violations.push((
            path,
            Violation { line, message: format!("import cycle among broker modules: {}", chain.join(" → ")) },
        ));
    }
    violations
}

/// Returns the module `name` of a floor, if it exists.
fn find_module<'f>(files: &'f [(String, String)], floor: &str, name: &str) -> Option<&'f str> {
    let paths =
        files.iter().filter_map(|(path, _)| path.strip_prefix(BROKER_DIR)?.strip_prefix(floor)?.strip_prefix('/'));
    paths.filter_map(|path| words(path).next()).find(|module| *module == name)
}

/// Returns the rest of `code` after each occurrence of the module path `path`. Ignores an occurrence that follows `::`,
/// because it is part of a longer path.
pub(crate) fn suffixes_after<'c>(code: &'c str, path: &str) -> Vec<&'c str> {
    let found = code.match_indices(path).filter(|(at, _)| !path.is_empty() && !code[..*at].ends_with("::"));
    found.map(|(at, _)| &code[at + path.len()..]).collect()
}

/// Returns the modules named at the start of `rest`, the text after `crate::`: one module, or several in braces on the
/// same line.
pub(crate) fn imported_modules(rest: &str) -> Vec<&str> {
    let word = |text: &'_ str| text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(text.len());
    match rest.strip_prefix('{') {
        None => vec![&rest[..word(rest)]],
        Some(group) => {
            // Split only at top-level commas: in `{a::{b, c}, d}`, the imported modules are `a` and `d`.
            let mut depth = 0_i32;
            let parts = group.split(|c: char| {
                depth += i32::from(c == '{') - i32::from(c == '}');
                c == ',' && depth == 0
            });
            parts.map(str::trim_start).map(|part| &part[..word(part)]).collect()
        }
    }
}

/// Returns the shortest import cycle through `start`.
fn shortest_cycle<'f>(imports: &Imports<'f>, start: &'f str) -> Option<Vec<&'f str>> {
    let mut chains = vec![vec![start]];
    let mut seen = BTreeSet::new();
    while !chains.is_empty() {
        let mut longer = Vec::new();
        for chain in chains {
            for next in imports.get(chain.last()?).into_iter().flat_map(BTreeMap::keys) {
                let chain: Vec<&str> = chain.iter().chain([next]).copied().collect();
                if *next == start {
                    return Some(chain);
                }
                if seen.insert(*next) {
                    longer.push(chain);
                }
            }
        }
        chains = longer;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run_check(files: &[(&str, &str)]) -> Vec<String> {
        let files: Vec<_> =
            files.iter().map(|(path, text)| (format!("{BROKER_DIR}state/{path}"), (*text).to_owned())).collect();
        check(&files)
            .into_iter()
            .map(|(path, violation)| format!("{path}:{}: {}", violation.line, violation.message))
            .collect()
    }

    #[test]
    fn cycle_is_reported_with_its_path() {
        let acyclic =
            [("log/mod.rs", "use skylark_core::ids::LogPos;\n"), ("a.rs", "use crate::state::{Status, log};\n")];
        assert_eq!(run_check(&acyclic), Vec::<String>::new());
        let cyclic = ("log/watermarks.rs", "// Here.\nuse super::super::a::X;\nuse super::Log;\n");
        let reports = run_check(&[&acyclic[..], &[cyclic]].concat());
        assert_eq!(reports.len(), 2, "{reports:?}");
        assert!(
            reports.iter().any(|report| report.contains("log/watermarks.rs:2:") && report.contains("log → a → log")),
            "{reports:?}"
        );
    }

    #[test]
    fn only_handler_files_name_the_broker_or_close_a_cycle() {
        let state = ("log/mod.rs", "use super::parked::Pulls;\n");
        let handlers = ("parked/wake.rs", "use crate::state::log;\nimpl<S: Store> Broker<S> {\n}\n");
        assert_eq!(run_check(&[state, handlers]), Vec::<String>::new());
        let found = run_check(&[("parked/pulls.rs", "// Broker\nfn wake(broker: &mut Broker) {}\n")]);
        assert!(found.len() == 1 && found[0].contains("pulls.rs:2: a state file names `Broker`"), "{found:?}");
    }
}
