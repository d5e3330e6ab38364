//! Checks that the broker's code uses only its own floor and lower ones.
//!
//! Each floor is a directory. A use of a method or a field of `Broker` needs no import, so this check covers those too.

use crate::import_cycles::{BROKER_DIR, imported_modules, suffixes_after};
use crate::tidy::{Violation, code_lines, words};
use std::collections::BTreeMap;

/// The directories of the floors, from the bottom up.
const FLOORS: [&str; 7] = ["state", "commit", "limits", "messaging", "upkeep", "administration", "machine"];

/// The methods that any floor may call. `advance` runs the higher floors. `on_response` returns the messages of a gRPC
/// receive, whose refusal can come from any floor.
const UPWARD: [&str; 2] = ["advance", "on_response"];

/// The floor of each name.
type Floors = BTreeMap<String, usize>;

/// Reports each use of a module, method or field of a higher floor, and each file without a floor.
pub(crate) fn check(files: &[(String, String)]) -> Vec<(&str, Violation)> {
    let mut sources = Vec::new();
    let mut violations = Vec::new();
    let mut lib = "";
    for (path, text) in files {
        // The stubs for a build without Raft repeat the names of methods on several floors.
        let relative =
            path.strip_prefix(BROKER_DIR).filter(|it| !it.contains("tests") && !it.contains("raft_disabled"));
        let Some(relative) = relative else { continue };
        match floor_of(relative) {
            Some(floor) => sources.push((path.as_str(), floor, text.split("\nmod tests {").next().unwrap_or_default())),
            None if relative == "lib.rs" => lib = text,
            None => violations.push((path.as_str(), Violation { line: 0, message: "move it into a floor".into() })),
        }
    }
    let modules = root_names(lib);
    let fields = fields(lib);
    let mut methods = Floors::new();
    for (_, floor, text) in &sources {
        let lines = method_lines(text);
        let names = lines.iter().filter_map(|(_, code)| method_name(code)).filter(|name| !UPWARD.contains(name));
        methods.extend(names.map(|name| (name.to_owned(), *floor)));
    }
    for (path, floor, text) in sources {
        let mut check_use = |line, name: &str, floors: &Floors| {
            if let Some(other) = floors.get(name).filter(|other| **other > floor) {
                let owner = FLOORS[*other];
                let message =
                    format!("`{name}` is on the higher floor `{owner}`; move it down, or let `advance` run it");
                violations.push((path, Violation { line, message }));
            }
        };
        let depth = path[BROKER_DIR.len()..].trim_end_matches("/mod.rs").split('/').count();
        for (line, code) in code_lines(text) {
            let paths =
                suffixes_after(&code, "crate::").into_iter().chain(suffixes_after(&code, &"super::".repeat(depth)));
            paths.flat_map(imported_modules).for_each(|name| check_use(line, name, &modules));
        }
        for (line, name, is_call) in member_uses(&method_lines(text)) {
            check_use(line, name, if is_call { &methods } else { &fields });
        }
    }
    violations
}

/// Returns the floor that the first word of `path` names.
fn floor_of(path: &str) -> Option<usize> {
    FLOORS.iter().position(|floor| words(path).next() == Some(floor))
}

/// Returns the floors themselves, and the items that the crate root re-exports from them.
fn root_names(lib: &str) -> Floors {
    let mut names: Floors = FLOORS.iter().map(ToString::to_string).zip(0..).collect();
    for path in lib.lines().filter_map(|line| line.strip_prefix("pub use ")) {
        let items = words(path.rsplit("::").next().unwrap_or_default());
        names.extend(items.filter_map(|name| Some((name.to_owned(), floor_of(path)?))));
    }
    names
}

/// Returns the fields of `Broker`, each with the highest floor that its type names.
fn fields(lib: &str) -> Floors {
    let body = lib.split_once("\npub struct Broker<").map_or("", |(_, body)| body);
    let declarations = body.lines().take_while(|line| *line != "}").filter_map(|line| line.trim().split_once(": "));
    let floor = |kind: &str| kind.split('<').filter_map(floor_of).max().unwrap_or(0);
    declarations.map(|(name, kind)| (name.to_owned(), floor(kind))).collect()
}

/// Returns the code in the `impl` blocks of `Broker`.
fn method_lines(text: &str) -> Vec<(usize, String)> {
    let mut is_inside = false;
    let lines = code_lines(text).filter(|(_, code)| {
        is_inside = code.starts_with("impl") && code.ends_with(" Broker<S> {") || is_inside && code != "}";
        is_inside
    });
    lines.collect()
}

fn method_name(code: &str) -> Option<&str> {
    let item = code.strip_prefix("    ").filter(|item| item.starts_with("pub") || item.starts_with("fn "))?;
    words(item.split_once("fn ")?.1).next()
}

/// Returns the line and the name of each member of the broker that `lines` use, and whether it is a method.
fn member_uses(lines: &[(usize, String)]) -> Vec<(usize, &str, bool)> {
    let mut uses = Vec::new();
    let mut is_continued = false;
    for (line, code) in lines {
        let continuation = code.trim_start().strip_prefix('.').filter(|_| is_continued);
        let accesses = ["self.", "broker.", "Self::"].into_iter().flat_map(|receiver| code.split(receiver).skip(1));
        for rest in accesses.chain(continuation) {
            uses.extend(words(rest).next().map(|name| (*line, name, rest[name.len()..].starts_with('('))));
        }
        // The formatter can end a line with the receiver.
        is_continued = code.ends_with("self") || code.ends_with("broker");
    }
    uses
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIB: &str =
        "pub use upkeep::raft::Status;\npub struct Broker<S> {\n    now: Now,\n    runs: Vec<upkeep::Run>,\n}\n";

    fn violations(path: &str, text: &str) -> Vec<usize> {
        let files = [("lib.rs", LIB), ("upkeep/a.rs", &(methods("list", "") + &methods("advance", ""))), (path, text)];
        let files = files.map(|(path, text)| (format!("{BROKER_DIR}{path}"), text.to_owned()));
        check(&files).into_iter().map(|(_, violation)| violation.line).collect()
    }

    fn methods(name: &str, body: &str) -> String {
        format!("impl<S: Store> Broker<S> {{\n    fn {name}() {{\n{body}\n    }}\n}}\n")
    }

    #[test]
    fn methods_and_fields_of_higher_floors_are_reported() {
        let text = methods(
            "append",
            "self.advance();\nbroker.list();\nself.now;\nself.runs.len();\nself\n  .runs\n  .list();",
        );
        assert_eq!(violations("state/log/mod.rs", &text), [4, 6, 8]);
        assert_eq!(violations("upkeep/b.rs", &text), [0; 0]);
    }

    #[test]
    fn imports_of_higher_floors_are_reported() {
        let text = "use crate::state::A;\nuse crate::upkeep::B;\nuse crate::{Broker, Status};\nuse super::super::machine::C;\n";
        assert_eq!(violations("limits/owed.rs", text), [2, 3, 4]);
    }

    #[test]
    fn every_file_needs_a_floor() {
        assert_eq!(violations("extra.rs", ""), [0]);
    }
}
