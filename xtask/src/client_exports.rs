//! The part of `cargo xtask tidy` that checks that `skylark-client` exports every type of the core crates that its API
//! mentions. A program cannot name such a type otherwise, because core is internal.
//!
//! The check reads source text and relies on rustfmt's layout. It covers the client's own public items, and the public
//! fields, variants and inherent methods of each re-exported type. Items marked `#[doc(hidden)]` are exempt.

use crate::tidy::{Violation, code_lines, has_extension, words};
use std::collections::BTreeSet;

const LIB: &str = "client/src/lib.rs";
/// The internal crates whose types the client re-exports, and their sources.
const CORE: [(&str, &str); 2] = [("skylark_core", "core/src/"), ("skylark_client_core", "core/client/src/")];
/// The modules that the client shares with the server through its hidden `internal` module.
const INTERNAL: [&str; 3] = ["client/src/clock.rs", "client/src/socket.rs", "client/src/stream.rs"];

/// A public declaration: a type with its public fields or variants, or a function signature.
struct Declaration<'f> {
    path: &'f str,
    /// The declared type, or the type that the method belongs to. Empty for a free function.
    owner: String,
    /// The identifiers that the declaration mentions, without the names of enum variants.
    mentions: Vec<String>,
}

pub(crate) fn check(files: &[(String, String)]) -> Vec<(&str, Violation)> {
    let sources = files.iter().filter(|(path, _)| has_extension(path, "rs") && !INTERNAL.contains(&path.as_str()));
    let under = |dir: &str| -> Vec<Declaration<'_>> {
        sources.clone().filter(|(path, _)| path.starts_with(dir)).flat_map(|(path, text)| parse(path, text)).collect()
    };
    let core: Vec<_> = CORE.iter().flat_map(|(_, dir)| under(dir)).collect();
    let client = under("client/src/");
    let exports = files.iter().find(|(path, _)| path == LIB).map_or_default(|(_, text)| reexports(text));
    let is_exported = |declaration: &&Declaration<'_>| {
        exports.iter().any(|(dir, name)| *name == declaration.owner && declaration.path.starts_with(dir))
    };
    let can_name = |name: &String| {
        exports.iter().any(|(_, exported)| exported == name) || client.iter().any(|own| own.owner == *name)
    };
    let mut missing = BTreeSet::new();
    for declaration in client.iter().chain(core.iter().filter(is_exported)) {
        let types = declaration.mentions.iter().filter(|name| core.iter().any(|other| other.owner == **name));
        missing.extend(types.filter(|name| !can_name(name)).map(|name| (name, declaration.path)));
    }
    let violation = |(name, path)| {
        let message = format!("the client's API mentions `{name}` in {path}, but does not export it; add a `pub use`");
        (LIB, Violation { line: 0, message })
    };
    missing.into_iter().map(violation).collect()
}

/// Returns each name that `text` re-exports from core, with the path prefix of its top-level module.
fn reexports(text: &str) -> Vec<(String, String)> {
    let mut found = Vec::new();
    for (name, dir) in CORE {
        for statement in text.split(&format!("\npub use {name}::")).skip(1).filter_map(|rest| rest.split(';').next()) {
            let module = words(statement).next().filter(|word| word.starts_with(char::is_lowercase));
            let prefix = format!("{dir}{}", module.unwrap_or_default());
            found.extend(type_names(statement).map(|name| (prefix.clone(), name)));
        }
    }
    found
}

fn parse<'f>(path: &'f str, text: &str) -> Vec<Declaration<'f>> {
    let mut found: Vec<Declaration<'f>> = Vec::new();
    let mut owner = String::new();
    let mut in_enum = false;
    let mut in_signature = false;
    let mut is_hidden = false;
    for (_, code) in code_lines(text) {
        let item = code.trim_start();
        if std::mem::replace(&mut is_hidden, item.starts_with("#[doc(hidden)]")) {
            continue;
        }
        let starts_type = code.starts_with("pub struct ") || code.starts_with("pub enum ");
        if starts_type || code.starts_with("impl ") && !code.contains(" for ") {
            owner = type_names(item).next().unwrap_or_default();
            in_enum = code.starts_with("pub enum ");
        } else if code.starts_with('}') {
            owner = String::new();
            in_enum = false;
        }
        let is_public = item.starts_with("pub ") && !item.starts_with("pub use ") && !item.starts_with("pub mod ");
        if is_public || in_enum || in_signature {
            // A variant's line starts with its name, which is not a type.
            let is_variant = in_enum && item.starts_with(char::is_uppercase);
            // `Output` in a `Future` bound is an associated type, not core's `Output`.
            let mentions = type_names(&item.replace("<Output =", "<")).skip(usize::from(is_variant)).collect();
            found.push(Declaration { path, owner: owner.clone(), mentions });
            in_signature = (in_signature || item.contains("fn ")) && !item.contains('{');
        }
        if starts_type && code.trim_end().ends_with([';', '}']) {
            owner = String::new();
            in_enum = false;
        }
    }
    found
}

fn type_names(code: &str) -> impl Iterator<Item = String> {
    words(code).filter(|word| word.starts_with(char::is_uppercase)).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unexported_types_in_signatures_fields_and_variants_are_reported() {
        let core = "pub struct Message {\n    pub born: Unix,\n    secret: Hidden,\n}\npub struct Unix(pub i64);\n\
                    pub struct Hidden;\npub struct Code(pub i32);\npub struct Route;\n\
                    pub enum Kind {\n    Hidden,\n    Refused(Code),\n}\n";
        let client = "pub struct Admin;\nimpl Admin {\n    pub fn route(\n        &self,\n    ) -> Route {\n        Hidden\n    }\n}\n";
        let missing = |exports: &str| {
            let lib = format!("\npub use skylark_client_core::{{{exports}}};\n");
            let files = [("core/client/src/a.rs", core), ("client/src/admin.rs", client), (LIB, &lib)];
            let files = files.map(|(path, text)| (path.to_owned(), text.to_owned()));
            let name = |(_, violation): &(&str, Violation)| violation.message.split('`').nth(1).map(str::to_owned);
            check(&files).iter().filter_map(name).collect::<Vec<_>>()
        };
        assert_eq!(missing("Kind, Message"), ["Code", "Route", "Unix"]);
        assert_eq!(missing("Code, Kind, Message, Route, Unix"), [""; 0]);
    }
}
