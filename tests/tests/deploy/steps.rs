//! Copies the files of a deployment into a directory, and runs the commands of the manual and the changelog there.

use std::path::Path;
use std::process::Command;

use super::manifests::{read, repository};

const MANUAL: &str = "docs/operate/deploy.md";

/// Defines the programs that the commands use. `$0` is the `skylark` binary.
///
/// The test starts the containers itself, so `docker` does nothing, and `kubectl` only stores each Secret as
/// `secret-NAME`. The umask is the strictest that a user may have.
const PRELUDE: &str = r#"
set -eu
umask 077
root=$PWD
skylark() { "$0" "$@"; }
docker() { :; }
kubectl() {
  [ "${3-} ${4-}" = 'create secret' ] || return 0
  secret=$root/secret-$6
  rm -rf "$secret"
  case $7 in
    --from-file=*) cp -R "${7#*=}" "$secret" && chmod -R a+rX "$secret" ;;
    --from-env-file=*) cat "${7#*=}" >"$secret" ;;
  esac
}
"#;

/// Copies the working tree's files into `dir`. Any secrets in `dir` stay.
pub fn copy_working_tree(dir: &Path) {
    extract(dir, &format!(r#"tar -C "$0" --exclude 'deploy/secrets*' -c deploy {MANUAL}"#));
}

/// Copies the files of the commit `release` into `dir`.
pub fn copy_release(dir: &Path, release: &str) {
    extract(dir, &format!(r#"git -C "$0" archive {release} deploy {MANUAL}"#));
}

/// Runs the manual's commands for a new cluster.
pub fn set_up(dir: &Path, engine: &str, program: &Path) {
    run_commands(dir, &read(&dir.join(MANUAL)), &format!("\n### {engine}\n"), program);
}

/// Runs the changelog's commands for a cluster of release 0.2.0.
pub fn upgrade(dir: &Path, engine: &str, program: &Path) {
    run_commands(dir, &read(&repository().join("CHANGELOG.md")), &format!("\nFor {engine}"), program);
}

/// Extracts the archive that the shell command `archive` prints. `$0` is the repository.
fn extract(dir: &Path, archive: &str) {
    run_script(dir, &format!("umask 022 && {archive} | tar -x --no-same-permissions"), &repository());
}

/// Runs the first shell block that follows `marker` in `page`.
fn run_commands(dir: &Path, page: &str, marker: &str, program: &Path) {
    let (_, section) = page.split_once(marker).unwrap_or_else(|| panic!("the page lacks {marker:?}"));
    let (_, rest) = section.split_once("```sh\n").expect("a shell block");
    let (commands, _) = rest.split_once("```").expect("the end of the block");
    run_script(dir, &format!("{PRELUDE}{commands}"), program);
}

fn run_script(dir: &Path, script: &str, argument: &Path) {
    let output = Command::new("sh").args(["-c", script]).arg(argument).current_dir(dir).output().expect("run sh");
    assert!(output.status.success(), "{script}\n{}", String::from_utf8_lossy(&output.stderr));
}
