//! Checks and exports for this workspace: which crate may depend on which, whether code and documentation agree, and
//! the protocol's descriptors.

mod layers;
mod lexer;
mod tidy;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::{Parser, Subcommand};
use prost::Message;
use prost_types::FileDescriptorSet;

#[derive(Parser)]
#[command(about = "Tasks for the developers of Quorate")]
struct Args {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Fails when a crate or module depends on what it must not
    Layers,
    /// Fails when code or documentation names what is not there
    Tidy,
    /// Writes all proto files, compiled, as a FileDescriptorSet
    Descriptors {
        /// File to write
        out: PathBuf,
    },
    /// Lists the full names of the methods of a protobuf package
    Methods {
        /// Package, for example milvus.proto.data
        package: String,
    },
}

fn main() -> Result<()> {
    match Args::parse().task {
        Task::Layers => check_layers(),
        Task::Tidy => check_tidy(),
        Task::Descriptors { out } => std::fs::write(&out, quorate_rpc::FILE_DESCRIPTOR_SET)
            .with_context(|| format!("cannot write {}", out.display())),
        Task::Methods { package } => list_methods(&package),
    }
}

fn check_layers() -> Result<()> {
    let graph = layers::Graph::of_workspace()?;
    let mut violations = graph.violations();
    let tree = tidy::Tree::read(Path::new("."))?;
    violations.extend(layers::source_violations(&tree));
    for violation in &violations {
        println!("{violation}");
    }
    if !violations.is_empty() {
        bail!("{} layer rules violated", violations.len());
    }
    println!("layers: {} crates keep the rules", graph.members().count());
    Ok(())
}

fn check_tidy() -> Result<()> {
    let tree = tidy::Tree::read(Path::new("."))?;
    let findings = tidy::findings(&tree);
    for finding in &findings {
        println!("{finding}");
    }
    if !findings.is_empty() {
        bail!("{} things to put right", findings.len());
    }
    println!("tidy: {} files are in order", tree.paths().count());
    Ok(())
}

fn list_methods(package: &str) -> Result<()> {
    let files = FileDescriptorSet::decode(quorate_rpc::FILE_DESCRIPTOR_SET)?;
    let mut any = false;
    for file in files.file.iter().filter(|file| file.package() == package) {
        for service in &file.service {
            for method in &service.method {
                any = true;
                println!("{package}.{}.{}", service.name(), method.name());
            }
        }
    }
    if !any {
        bail!("no method in package {package}");
    }
    Ok(())
}
