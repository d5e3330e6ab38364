//! Checks that the broker's methods call only their own floor and lower ones.
//!
//! The broker's `lib.rs` declares its modules under one `// Floor` comment per floor, from the bottom up. A call of a
//! method needs no import, so the compiler cannot check its direction.

use crate::import_cycles::BROKER_DIR;
use crate::tidy::{Violation, code_lines, words};
use std::collections::BTreeMap;

/// The methods that any floor may call. `advance` runs the higher floors. `on_response` returns the messages of a gRPC
/// receive, whose refusal can come from any floor.
const UPWARD: [&str; 2] = ["advance", "on_response"];

/// Reports each call of a method on a higher floor, and each module without a floor.
pub(crate) fn check(files: &[(String, String)]) -> Vec<(&str, Violation)> {
    let lib = files.iter().find(|(path, _)| path.strip_prefix(BROKER_DIR) == Some("lib.rs"));
    let floors = parse_floors(lib.map_or("", |(_, text)| text));
    let (mut handlers, mut owners, mut violations) = (Vec::new(), BTreeMap::new(), Vec::new());
    for (path, text) in files {
        // The stubs for a build without Raft repeat the names of methods on several floors.
        let relative =
            path.strip_prefix(BROKER_DIR).filter(|it| !it.contains("tests") && !it.contains("raft_disabled"));
        let Some(module) = relative.and_then(|it| words(it).next()) else { continue };
        let lines = method_lines(text);
        match floors.get(module) {
            Some(&floor) => {
                owners.extend(
                    lines.iter().filter_map(|(_, code)| Some((method_name(code)?.to_owned(), (floor, module)))),
                );
                handlers.push((path.as_str(), floor, lines));
            }
            None if lines.is_empty() => {}
            None => violations.push((path.as_str(), Violation { line: 0, message: "lib.rs gives it no floor".into() })),
        }
    }
    for (path, floor, lines) in handlers {
        for (line, code) in lines {
            let calls = ["self.", "broker.", "Self::"].into_iter().flat_map(|receiver| code.split(receiver).skip(1));
            for rest in calls {
                let name = words(rest).next().filter(|name| !UPWARD.contains(name)).unwrap_or_default();
                if let Some((_, module)) = owners.get(name).filter(|(other, _)| *other > floor)
                    && rest[name.len()..].starts_with('(')
                {
                    let message =
                        format!("`{name}` is in `{module}`, on a higher floor; move it down, or let `advance` run it");
                    violations.push((path, Violation { line, message }));
                }
            }
        }
    }
    violations
}

/// Returns the floor of each module. A floor's list ends at an empty line.
fn parse_floors(lib: &str) -> BTreeMap<&str, usize> {
    let lists = lib.split("\n\n").filter(|block| block.starts_with("// Floor ")).enumerate();
    let modules = lists.flat_map(|(floor, list)| list.lines().map(move |line| (line, floor)));
    modules.filter_map(|(line, floor)| Some((line.split_once(';')?.0.split_once("mod ")?.1, floor))).collect()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_go_down_except_for_advance() {
        let methods =
            |name: &str, body: &str| format!("impl<S: Store> Broker<S> {{\n    fn {name}() {{\n{body}\n    }}\n}}\n");
        let files = [
            ("lib.rs", "//! A.\n\n// Floor 1\nmod log; // a\n\n// Floor 2\npub mod admin;\n\nmod extra;\n".to_owned()),
            ("log/mod.rs", methods("append", "self.advance();\nself.list.clear();\nbroker.list();")),
            ("admin.rs", methods("list", "self.append();") + &methods("advance", "")),
            ("extra.rs", methods("other", "")),
        ];
        let files = files.map(|(path, text)| (format!("{BROKER_DIR}{path}"), text));
        let found: Vec<_> = check(&files).into_iter().map(|(path, it)| (&path[BROKER_DIR.len()..], it.line)).collect();
        assert_eq!(found, [("extra.rs", 0), ("log/mod.rs", 5)]);
    }
}
