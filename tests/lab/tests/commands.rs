//! How the commands handle invalid arguments.

#![allow(clippy::unwrap_used)]

use std::process::Command;

const COMMANDS: &[&str] = &[
    "soak",
    "bench api",
    "bench backup",
    "bench capacity",
    "bench compaction",
    "bench cost",
    "bench scale",
    "bench milvus",
    "bench etcd",
    "bench large",
    "bench sidecar",
    "bench store",
];

#[test]
fn a_wrong_command_line_ends_every_command_with_code_2() {
    for words in COMMANDS {
        let output = Command::new(env!("CARGO_BIN_EXE_quorate-lab"))
            .args(words.split_whitespace())
            .arg("--no-such-option")
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{words}: {said}");
        assert!(
            said.contains("error") && !said.contains("panicked"),
            "{said}"
        );
    }
}

#[test]
fn no_command_is_missing_here() {
    let mut names = Vec::new();
    for command in quorate_lab::command().get_subcommands() {
        let name = command.get_name();
        if command.is_subcommand_required_set() {
            let inner = command.get_subcommands();
            names.extend(inner.map(|inner| format!("{name} {}", inner.get_name())));
        } else {
            names.push(name.to_owned());
        }
    }
    assert_eq!(names, COMMANDS);
}
