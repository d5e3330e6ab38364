//! Checks that each layer of the admin crate uses only earlier layers.
//!
//! A layer can reach a later one through a path, through a name that `lib.rs` exports, or through a method that the later
//! layer adds to `Invocation` or `Cluster`.

use crate::import_cycles::{imported_modules, suffixes_after};
use crate::tidy::{Violation, code_lines, words};

const ADMIN_DIR: &str = "admin/src/";
/// The layers in order. The modules that are not listed are helpers, and come before all layers.
const LAYERS: [&str; 5] = ["transport", "discovery", "operator", "diagnosis", "mqadmin"];
/// Methods that standard types have too.
const STANDARD_METHODS: [&str; 2] = ["find", "get"];

fn layer_of(module: &str) -> Option<usize> {
    LAYERS.iter().position(|layer| *layer == module)
}

pub(crate) fn check(files: &[(String, String)]) -> Vec<(&str, Violation)> {
    let mut names: Vec<(&str, Option<usize>)> = LAYERS.iter().map(|layer| (*layer, layer_of(layer))).collect();
    let mut methods = Vec::new();
    let mut sources = Vec::new();
    for (path, text) in files.iter().filter(|(path, _)| !path.ends_with("tests.rs")) {
        let Some(module) = path.strip_prefix(ADMIN_DIR).and_then(|path| path.strip_suffix(".rs")) else { continue };
        let text = text.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let layer = layer_of(module.split('/').next().unwrap_or_default());
        if module == "lib" {
            for export in text.split("pub use ").skip(1).filter_map(|rest| rest.split(';').next()) {
                let layer = words(export).next().and_then(layer_of);
                names.extend(words(export).map(|name| (name, layer)));
            }
            continue;
        }
        let mut is_shared_type = false;
        for line in text.lines() {
            is_shared_type = ["impl Invocation {", "impl Cluster {"].contains(&line) || is_shared_type && line != "}";
            let name = words(line).skip_while(|word| *word != "fn").nth(1);
            methods.extend(name.map(|name| (name, layer, is_shared_type && line.trim_start().starts_with("pub"))));
        }
        sources.push((path.as_str(), text, layer));
    }
    let mut violations = Vec::new();
    for (path, text, layer) in sources {
        // A method's name proves nothing if this layer or an earlier one has a function with the same name.
        let is_own = |name: &str| {
            STANDARD_METHODS.contains(&name) || methods.iter().any(|(other, at, _)| *other == name && *at <= layer)
        };
        let later: Vec<_> =
            methods.iter().filter(|(name, at, shared)| *shared && *at > layer && !is_own(name)).collect();
        let mut statement = String::new();
        for (line, code) in code_lines(text) {
            statement.push_str(&code);
            if statement.contains("use crate::") && !statement.contains(';') {
                continue;
            }
            let imported = suffixes_after(&statement, "crate::").into_iter().flat_map(imported_modules);
            let mut used: Vec<_> =
                imported.filter_map(|name| names.iter().find(|(known, _)| *known == name).copied()).collect();
            used.extend(
                later.iter().filter(|(name, ..)| code.contains(&format!(".{name}("))).map(|(name, at, _)| (*name, *at)),
            );
            if let Some((name, Some(at))) = used.into_iter().find(|(_, at)| *at > layer) {
                let message =
                    format!("`{name}` belongs to the later layer `{}`; move the shared code down", LAYERS[at]);
                violations.push((path, Violation { line, message }));
            }
            statement.clear();
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violation_lines(discovery: &str) -> Vec<usize> {
        let files = [
            ("lib.rs", "pub use mqadmin::{COMMANDS, Flag};\npub use transport::Invocation;\n"),
            ("operator/user.rs", "impl Invocation {\n    pub async fn change_user(&self) {}\n}\n"),
            ("discovery/mod.rs", discovery),
        ];
        let files = files.map(|(path, text)| (format!("{ADMIN_DIR}{path}"), text.to_owned()));
        check(&files).iter().map(|(_, violation)| violation.line).collect()
    }

    #[test]
    fn only_earlier_layers_may_be_used() {
        assert!(violation_lines("use crate::transport::Isolated;\nuse crate::{Invocation, json};\n").is_empty());
        assert_eq!(violation_lines("use crate::operator::Cluster;\n"), [1]);
        assert_eq!(violation_lines("use crate::{\n    Invocation, Flag,\n};\n"), [3]);
        assert_eq!(violation_lines("fn find(cmd: &Invocation) {\n    cmd.change_user();\n}\n"), [2]);
    }
}
