//! `cargo xtask tidy`: checks the project conventions that can be checked automatically.
//!
//! Each rule is a function from a file's path and text to a list of violations, so it can be unit tested. Larger checks
//! have their own modules: `admin_layers`, `client_exports`, `floors`, `guarantees`, `import_cycles`, `links`, `lint`,
//! `readme`, `terminology` and `tuples`. Tidy reads all files that git tracks or would add. CONTRIBUTING.md and ARCHITECTURE.md explain the
//! rules. Formatting and lints are left to rustfmt, Clippy and Biome.

use crate::project::{Project, stdout_of};
use crate::{
    admin_layers, client_exports, floors, guarantees, import_cycles, links, lint, readme, terminology, tuples,
};
use anyhow::{Context, Result, bail};
use std::fs;

/// Check the project conventions.
#[derive(clap::Args)]
#[command(after_help = "Example: cargo xtask tidy")]
pub(crate) struct TidyArgs {}

/// The maximum length of a source file, not counting its inline tests.
const MAX_LINES: usize = 1000;

/// The only files that may contain unsafe code: the store's memory mapping, and the test helper that simulates power
/// failures.
const UNSAFE_FILES: [&str; 2] = ["native/store/src/mmap.rs", "tests/src/disk.rs"];

/// A rule violation. Line 0 refers to the whole file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Violation {
    pub line: usize,
    pub message: String,
}

type Rule = fn(path: &str, text: &str) -> Vec<Violation>;

const RULES: &[Rule] = &[
    header,
    length,
    unsafe_code,
    crate_deps,
    unfinished,
    whitespace,
    host_paths,
    clone_paths,
    terminology::check,
    tuples::check,
];

pub(crate) fn run(project: &Project, _args: &TidyArgs) -> Result<()> {
    check(project)?;
    println!("tidy: no violations");
    Ok(())
}

pub(crate) fn check(project: &Project) -> Result<()> {
    let root = project.root.display().to_string();
    let list = stdout_of("git", &["-C", &root, "ls-files", "-z", "--cached", "--others", "--exclude-standard"])
        .context("`git ls-files` failed; tidy must run in a git work tree")?;
    let paths: Vec<&str> = list.split_terminator('\0').filter(|path| project.root.join(path).exists()).collect();
    // Skip binary files.
    let read = |path: &str| Some((path.to_owned(), fs::read_to_string(project.root.join(path)).ok()?));
    let files: Vec<(String, String)> = paths.iter().copied().filter_map(read).collect();
    let mut violations = guarantees::check(&files);
    violations.extend(client_exports::check(&files));
    violations.extend(import_cycles::check(&files));
    violations.extend(floors::check(&files));
    violations.extend(admin_layers::check(&files));
    violations.extend(links::check(&files, &paths));
    violations.extend(readme::check(&files));
    violations.extend(lint::check_exemptions(&files));
    for (path, text) in &files {
        violations.extend(RULES.iter().flat_map(|rule| rule(path, text)).map(|violation| (path.as_str(), violation)));
    }
    for (path, Violation { line, message }) in &violations {
        project.print(&format!("{path}:{line}: {message}"));
    }
    if !violations.is_empty() {
        bail!("found {} violations of the project conventions", violations.len());
    }
    Ok(())
}

fn header(path: &str, text: &str) -> Vec<Violation> {
    if !has_extension(path, "rs") || text.starts_with("//!") {
        return Vec::new();
    }
    file_violation("missing `//!` header; describe what the module does and list its invariants".to_owned())
}

fn length(path: &str, text: &str) -> Vec<Violation> {
    // Clippy ensures that the test module is the last item of its file.
    let code = text.split_once("\nmod tests {\n").and_then(|(code, _)| code.rsplit_once("#[cfg("));
    let lines = code.map_or(text, |(code, _)| code).lines().count();
    let source = ["rs", "ts", "tsx", "mjs", "java", "css"].iter().any(|extension| has_extension(path, extension));
    if !source || lines <= MAX_LINES {
        return Vec::new();
    }
    file_violation(format!("file has {lines} lines without tests, over the limit of {MAX_LINES}; split it by job"))
}

fn unsafe_code(path: &str, text: &str) -> Vec<Violation> {
    if !has_extension(path, "rs") || UNSAFE_FILES.contains(&path) {
        return Vec::new();
    }
    // `#[unsafe(no_mangle)]` only exports a symbol, so it does not count as unsafe code.
    let is_match = |code: &str| words(code).any(|word| word == "unsafe") && !code.contains("unsafe(no_mangle)");
    line_violations(text, is_match, &format!("unsafe code is allowed only in {}", UNSAFE_FILES.join(", ")))
}

/// Keeps the server out of the crates that run none, so that a change to the broker does not rebuild them. Cargo already
/// rejects an import that a manifest does not declare. Tests may depend on anything.
fn crate_deps(path: &str, text: &str) -> Vec<Violation> {
    let forbidden: &[&str] = match path.strip_suffix("/Cargo.toml") {
        Some("client" | "core/client" | "core/bridge" | "admin" | "core/namesrv") => {
            &["skylark-broker", "skylark-store"]
        }
        Some("native/store" | "native/tools") => &["skylark-broker", "skylark-grpc", "skylark-http"],
        Some("wasm" | "wasm/codecs") => &["skylark", "skylark-client", "skylark-file-store", "skylark-tools"],
        _ => return Vec::new(),
    };
    let is_match = |line: &str| forbidden.contains(&line.split(['=', '.']).next().unwrap_or_default().trim());
    let dependencies = text.split("[dev-dependencies]").next().unwrap_or_default();
    line_violations(dependencies, is_match, "this dependency reverses a layer; see the crates in ARCHITECTURE.md")
}

fn unfinished(path: &str, text: &str) -> Vec<Violation> {
    if !has_extension(path, "rs") {
        return Vec::new();
    }
    let is_match = |code: &str| ["todo!", "unimplemented!", "dbg!"].iter().any(|name| code.contains(name));
    line_violations(text, is_match, "unfinished or debugging code")
}

/// Rejects code that embeds the path of this Git clone at compile time. The build cache shares binaries between clones,
/// so an embedded path may point to a deleted clone.
fn clone_paths(path: &str, text: &str) -> Vec<Violation> {
    if !has_extension(path, "rs") || path.starts_with("xtask/") {
        return Vec::new();
    }
    let is_match =
        |code: &str| ["MANIFEST_DIR", "BIN_EXE"].iter().any(|name| code.contains(&format!("env!(\"CARGO_{name}")));
    line_violations(
        text,
        is_match,
        "embeds the path of this clone; use a relative path, because tests run in their package directory",
    )
}

fn whitespace(path: &str, text: &str) -> Vec<Violation> {
    // This also rejects Markdown's two-space line break, which has clearer alternatives.
    let mut violations: Vec<Violation> = text
        .split('\n')
        .enumerate()
        .filter(|(_, line)| line.ends_with([' ', '\t', '\r']))
        .map(|(i, _)| Violation { line: i + 1, message: "trailing whitespace".to_owned() })
        .collect();
    // Golden vectors come from other software and must stay byte for byte as they are.
    if !text.is_empty() && !text.ends_with('\n') && !path.starts_with("tests/golden/") {
        violations.extend(file_violation("missing newline at end of file".to_owned()));
    }
    violations
}

/// Rejects paths and registry URLs that are specific to one host.
fn host_paths(path: &str, text: &str) -> Vec<Violation> {
    // Each path is built with `concat!`, so that this check does not flag its own source file.
    const PATHS: [&str; 5] = [
        concat!("/wo", "rk/"),
        concat!("/ro", "ot/"),
        concat!("/ho", "me/"),
        concat!("/tmp/", "wt"),
        concat!("../sha", "red/"),
    ];
    let mut violations = Vec::new();
    for (i, line) in text.lines().enumerate() {
        let found = PATHS.iter().find(|prefix| {
            line.match_indices(**prefix)
                .any(|(at, _)| !line[..at].ends_with(|c: char| c.is_alphanumeric() || "._-}*".contains(c)))
        });
        if let Some(prefix) = found {
            violations.push(Violation { line: i + 1, message: format!("`{prefix}` is a host-specific path") });
        }
        if path.ends_with("package-lock.json") && line.contains("\"resolved\": \"http") {
            violations.push(Violation {
                line: i + 1,
                message: "contains a registry URL; run `npm install` again, so that .npmrc removes it".to_owned(),
            });
        }
    }
    violations
}

pub(crate) fn has_extension(path: &str, extension: &str) -> bool {
    path.rsplit_once('.').is_some_and(|(_, found)| found == extension)
}

fn file_violation(message: String) -> Vec<Violation> {
    vec![Violation { line: 0, message }]
}

fn line_violations(text: &str, is_match: impl Fn(&str) -> bool, message: &str) -> Vec<Violation> {
    code_lines(text)
        .filter(|(_, code)| is_match(code))
        .map(|(line, _)| Violation { line, message: message.to_owned() })
        .collect()
}

/// Returns each line with its number, with `//` comments and single-line string literals removed.
pub(crate) fn code_lines(text: &str) -> impl Iterator<Item = (usize, String)> {
    text.lines().enumerate().map(|(i, line)| {
        let mut code = String::new();
        let mut in_string = false;
        let mut escaped = false;
        let mut previous = '\0';
        for c in line.chars() {
            if in_string {
                in_string = escaped || c != '"';
                escaped = c == '\\' && !escaped;
            } else if c == '/' && previous == '/' {
                code.pop();
                break;
            } else if c == '"' && previous != '\'' {
                in_string = true;
            } else {
                code.push(c);
            }
            previous = c;
        }
        (i + 1, code)
    })
}

pub(crate) fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(violations: &[Violation]) -> Vec<usize> {
        violations.iter().map(|violation| violation.line).collect()
    }

    #[test]
    fn rust_file_needs_header() {
        assert_eq!(header("a.rs", "//! Here.\n"), []);
        assert_eq!(lines(&header("a.rs", "// Here.\n")), [0]);
        assert_eq!(header("a.ts", "export {};\n"), []);
    }

    #[test]
    fn source_file_length_is_limited() {
        assert_eq!(length("a.rs", &"x\n".repeat(MAX_LINES)), []);
        assert_eq!(lines(&length("a.rs", &"x\n".repeat(MAX_LINES + 1))), [0]);
        assert_eq!(length("a.rs", &("x\n".repeat(MAX_LINES) + "#[cfg(test)]\nmod tests {\n}\n")), []);
        assert_eq!(length("package-lock.json", &"x\n".repeat(9000)), []);
    }

    #[test]
    fn unsafe_code_is_restricted_to_listed_files() {
        assert_eq!(lines(&unsafe_code("native/src/server/conn.rs", "let x = unsafe { *p };\n")), [1]);
        assert_eq!(unsafe_code(UNSAFE_FILES[0], "unsafe { *p }\n"), []);
        assert_eq!(
            unsafe_code("core/src/lib.rs", "#![forbid(unsafe_code)]\n// unsafe\nlet x = \"unsafe \\\" unsafe\";\n"),
            []
        );
    }

    #[test]
    fn client_does_not_depend_on_the_server() {
        let manifest = "skylark-core.workspace = true\nskylark-broker = { workspace = true }\n\
                        [dev-dependencies]\nskylark-store.workspace = true\n";
        assert_eq!(lines(&crate_deps("client/Cargo.toml", manifest)), [2]);
        assert_eq!(crate_deps("native/Cargo.toml", manifest), []);
    }

    #[test]
    fn unfinished_code_is_reported() {
        let text = ["fn f() { ", "to", "do!() }\n"].concat();
        assert_eq!(lines(&unfinished("a.rs", &text)), [1]);
        assert_eq!(unfinished("a.rs", "// a dbg! in a comment\n"), []);
    }

    #[test]
    fn trailing_whitespace_and_missing_newline_are_reported() {
        assert_eq!(whitespace("a.md", "a\n\nb\n"), []);
        assert_eq!(lines(&whitespace("a.md", "a \nb\t\nc\r\n")), [1, 2, 3]);
        assert_eq!(lines(&whitespace("a.md", "a")), [0]);
    }

    #[test]
    fn host_specific_paths_are_reported() {
        assert_eq!(lines(&host_paths("a.md", concat!("see /wo", "rk/x\n"))), [1]);
        assert_eq!(host_paths("a.md", concat!("https://example.org/ho", "me/x and frame", "work/x\n")), []);
        let lock = "\"resolved\": \"https://example.org/x.tgz\"\n";
        assert_eq!(lines(&host_paths("package-lock.json", lock)), [1]);
    }
}
