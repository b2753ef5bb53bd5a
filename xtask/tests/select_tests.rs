//! `scripts/select-tests.py` in a small workspace. A test that it wrongly leaves out would seem to pass.

#![allow(clippy::unwrap_used)]

use std::process::Command;

use tempfile::TempDir;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/select-tests.py");

/// A committed workspace: `quorate` uses `coord`, which uses `meta`. The tests of `rpc` use `fakes`.
struct Workspace(TempDir);

impl Workspace {
    fn new() -> Self {
        let workspace = Self(TempDir::new().unwrap());
        workspace.write(
            "Cargo.toml",
            "[workspace]\nresolver = '3'\nmembers = ['crates/*']",
        );
        for (name, more) in [
            ("meta", ""),
            ("fakes", ""),
            ("coord", "[dependencies]\nmeta.path = '../meta'"),
            ("quorate", "[dependencies]\ncoord.path = '../coord'"),
            ("rpc", "[dev-dependencies]\nfakes.path = '../fakes'"),
            ("quorate-tests", ""),
        ] {
            let manifest = format!("[package]\nname = '{name}'\nedition = '2024'\n{more}");
            workspace.write(&format!("crates/{name}/Cargo.toml"), &manifest);
            workspace.write(&format!("crates/{name}/src/lib.rs"), "");
        }
        let inline =
            "mod tests {\n    #[test]\n    fn seals() { read(\"../../docs/rules.md\") }\n}";
        workspace.write("crates/meta/src/plan/seal.rs", inline);
        let cluster = "crates/quorate-tests/tests/cluster";
        workspace.write(&format!("{cluster}/main.rs"), "mod restart;");
        let restart = "#[tokio::test]\n#[ignore]\nasync fn survives() {}";
        workspace.write(&format!("{cluster}/restart.rs"), restart);
        for git in [
            "init --quiet",
            "add --all",
            "-c user.name=test -c user.email=test@example.net commit --quiet --message=first",
        ] {
            workspace.run("git", git.split(' ')).unwrap();
        }
        workspace
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.0.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    /// Returns stdout, or stderr after a failure.
    fn run<'a>(
        &self,
        program: &str,
        args: impl Iterator<Item = &'a str>,
    ) -> Result<String, String> {
        let mut command = Command::new(program);
        // In a hook of git, these would name the real repository.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("GIT_") {
                command.env_remove(name);
            }
        }
        command.env("GIT_CONFIG_GLOBAL", "/dev/null");
        let output = command.args(args).current_dir(&self.0).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap().trim().to_owned();
        match output.status.success() {
            true => Ok(text(output.stdout)),
            false => Err(text(output.stderr)),
        }
    }

    fn select(&self, mode: &str, argument: &str) -> Result<String, String> {
        let options = self.run("python3", [SCRIPT, mode, argument].into_iter())?;
        Ok(options.replace("--package=", ""))
    }
}

fn named(name: &str) -> Result<String, String> {
    Workspace::new().select("named", name)
}

fn after_changing(path: &str) -> String {
    let workspace = Workspace::new();
    workspace.write(path, "// changed");
    workspace.select("since", "HEAD").unwrap()
}

#[test]
fn a_unit_test_needs_only_its_crate() {
    for name in ["seals", "eal", "plan::seal::tests::seals", "plan::"] {
        assert_eq!(named(name).unwrap(), "--lib meta quorate-features");
    }
}

#[test]
fn a_test_of_processes_also_needs_the_binary() {
    assert_eq!(
        named("restart::survives").unwrap(),
        "quorate-features quorate-tests --test=cluster\n--bin=quorate"
    );
}

#[test]
fn an_unknown_name_is_an_error() {
    let error = named("absent").unwrap_err();
    assert_eq!(error, "error: the name of no test contains 'absent'");
}

#[test]
fn a_change_of_the_binary_affects_the_tests_of_processes() {
    assert_eq!(
        after_changing("crates/meta/src/lib.rs"),
        "coord meta quorate quorate-features quorate-lab quorate-tests"
    );
}

#[test]
fn a_change_of_a_helper_affects_the_tests_that_use_it() {
    let affected = after_changing("crates/fakes/src/lib.rs");
    assert_eq!(affected, "fakes quorate-features rpc");
}

#[test]
fn a_new_test_affects_only_its_package() {
    let affected = after_changing("crates/meta/tests/new.rs");
    assert_eq!(affected, "meta quorate-features");
}

#[test]
fn a_page_affects_only_the_tests_that_read_it() {
    assert_eq!(after_changing("docs/rules.md"), "meta quorate-features");
    assert_eq!(after_changing("docs/other.png"), "");
    let beside_tests = ["crates/quorate-tests", "README.md"].join("/");
    assert_eq!(after_changing(&beside_tests), "");
}

#[test]
fn the_protocol_and_the_fixtures_affect_every_test() {
    assert_eq!(after_changing("proto/new.proto"), "--workspace");
    assert_eq!(after_changing("tests/data/new"), "--workspace");
}

#[test]
fn an_unknown_revision_is_an_error() {
    let error = Workspace::new().select("since", "absent").unwrap_err();
    assert!(error.contains("bad revision 'absent'"), "{error}");
}
