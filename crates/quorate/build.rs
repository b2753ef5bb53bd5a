//! Finds the commit for `quorate version` in an optimized build that is not run by `make`, such as
//! `cargo install --git`. Other builds skip this, because each commit would compile the crate again.

use std::env;
use std::path::Path;
use std::process::Command;

const ROOT: &str = "../..";

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .current_dir(ROOT)
        .args(args)
        .output()
        .ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is_wanted = env::var("PROFILE").is_ok_and(|profile| profile == "release")
        && env::var("BUILD_COMMIT").unwrap_or_default().is_empty();
    // Unpacked sources may be inside another project's repository.
    if !is_wanted || !Path::new(ROOT).join(".git").exists() {
        return;
    }
    let Some(commit) = git(&["describe", "--always", "--dirty", "--exclude", "*"]) else {
        return;
    };
    println!("cargo::rustc-env=CHECKOUT_COMMIT={commit}");
    let log = git(&["rev-parse", "--git-path", "logs/HEAD"]);
    for path in ["crates", "proto", "Cargo.lock"]
        .into_iter()
        .chain(log.as_deref())
    {
        println!(
            "cargo::rerun-if-changed={}",
            Path::new(ROOT).join(path).display()
        );
    }
}
