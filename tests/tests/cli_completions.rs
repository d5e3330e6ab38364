//! Tests `skylark completions`.

use std::process::{Command, Stdio};

use skylark_tests::binary;

/// Loads the script in bash, and returns the completions of the last word of `line`.
fn complete(line: &str) -> Vec<String> {
    const SCRIPT: &str = r#"source <("$0" completions bash)
        read -r registration < <(complete -p skylark)
        function=${registration#*-F }
        COMP_WORDS=("$@") COMP_CWORD=$(($# - 1))
        "${function%% *}" skylark "${COMP_WORDS[COMP_CWORD]}" "${COMP_WORDS[COMP_CWORD - 1]}"
        printf '%s\n' "${COMPREPLY[@]}""#;
    let output =
        Command::new("bash").args(["-c", SCRIPT]).arg(binary()).args(line.split(' ')).output().expect("run bash");
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).lines().map(ToOwned::to_owned).collect()
}

#[test]
fn bash_completes_commands_flags_and_values() {
    assert_eq!(complete("skylark sta"), ["status"]);
    assert_eq!(complete("skylark topic cr"), ["create"]);
    assert_eq!(complete("skylark admin clusterL"), ["clusterList"]);
    assert_eq!(complete("skylark bench --in-f"), ["--in-flight"]);
    assert_eq!(complete("skylark status --log-format j"), ["json"]);
}

#[test]
fn every_shell_has_a_script_and_a_closed_pipe_is_not_an_error() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let output = Command::new(binary()).args(["completions", shell]).output().expect("run skylark");
        assert!(output.status.success() && String::from_utf8_lossy(&output.stdout).contains("in-flight"), "{shell}");
    }
    let (reader, writer) = std::io::pipe().expect("create a pipe");
    drop(reader);
    let mut command = Command::new(binary());
    let output =
        command.args(["completions", "bash"]).stdout(writer).stderr(Stdio::piped()).output().expect("run skylark");
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
}
