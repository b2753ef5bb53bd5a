//! Checks which crate depends on which, by what cargo resolved. The child modules check the order inside crates.
//!
//! Only normal dependencies count: what tests and build scripts use does not end up in a crate. Packages that only some
//! crates may use are kept from the others' tests, too.

mod code;
mod imports;
mod order;
mod paths;
mod server;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::process::Command;

use anyhow::{Context, Result, bail};
use serde::Deserialize;

use crate::tidy::Tree;
use code::Code;

/// Which crates of the workspace a crate may depend on directly. Dependencies point one way;
/// `quorate-meta`, `quorate-raft-store` and `quorate-rpc` know nothing of each other. `quorate-etcd` has the messages of
/// etcd's API, too.
const ALLOWED: &[(&str, &[&str])] = &[
    ("quorate-runtime", &[]),
    ("quorate-planted", &[]),
    ("quorate-bbolt", &[]),
    ("quorate-macros", &[]),
    ("quorate-http2", &[]),
    ("quorate-meta", &["quorate-planted"]),
    ("quorate-etcd", &["quorate-planted"]),
    (
        "quorate-raft-store",
        &["quorate-planted", "quorate-runtime"],
    ),
    (
        "quorate-rpc",
        &["quorate-etcd", "quorate-http2", "quorate-runtime"],
    ),
    (
        "quorate-replica",
        &[
            "quorate-etcd",
            "quorate-meta",
            "quorate-planted",
            "quorate-raft-store",
            "quorate-rpc",
            "quorate-runtime",
        ],
    ),
    (
        "quorate-leadership",
        &[
            "quorate-meta",
            "quorate-planted",
            "quorate-replica",
            "quorate-rpc",
            "quorate-runtime",
        ],
    ),
    (
        "quorate-etcd-server",
        &[
            "quorate-bbolt",
            "quorate-etcd",
            "quorate-leadership",
            "quorate-meta",
            "quorate-planted",
            "quorate-raft-store",
            "quorate-replica",
            "quorate-rpc",
            "quorate-runtime",
        ],
    ),
    ("quorate-objects", &["quorate-rpc"]),
    (
        "quorate-backup",
        &[
            "quorate-leadership",
            "quorate-meta",
            "quorate-objects",
            "quorate-planted",
            "quorate-raft-store",
            "quorate-replica",
            "quorate-rpc",
            "quorate-runtime",
        ],
    ),
    (
        "quorate-admin",
        &[
            "quorate-leadership",
            "quorate-meta",
            "quorate-planted",
            "quorate-raft-store",
            "quorate-replica",
            "quorate-rpc",
            "quorate-runtime",
        ],
    ),
    (
        "quorate-membership",
        &[
            "quorate-leadership",
            "quorate-meta",
            "quorate-planted",
            "quorate-raft-store",
            "quorate-replica",
            "quorate-rpc",
        ],
    ),
    (
        "quorate-milvus",
        &[
            "quorate-etcd",
            "quorate-etcd-server",
            "quorate-meta",
            "quorate-objects",
            "quorate-rpc",
        ],
    ),
    (
        "quorate-coord",
        &[
            "quorate-admin",
            "quorate-etcd",
            "quorate-etcd-server",
            "quorate-leadership",
            "quorate-meta",
            "quorate-milvus",
            "quorate-objects",
            "quorate-planted",
            "quorate-raft-store",
            "quorate-replica",
            "quorate-rpc",
            "quorate-runtime",
        ],
    ),
    (
        "quorate-server",
        &[
            "quorate-admin",
            "quorate-backup",
            "quorate-coord",
            "quorate-etcd",
            "quorate-etcd-server",
            "quorate-leadership",
            "quorate-macros",
            "quorate-membership",
            "quorate-meta",
            "quorate-milvus",
            "quorate-objects",
            "quorate-planted",
            "quorate-raft-store",
            "quorate-replica",
            "quorate-rpc",
            "quorate-runtime",
        ],
    ),
    ("quorate-sidecar", &["quorate-rpc", "quorate-runtime"]),
    ("quorate-binlog", &["quorate-objects", "quorate-rpc"]),
    ("quorate-index", &["quorate-binlog", "quorate-objects"]),
    (
        "quorate-datanode",
        &[
            "quorate-binlog",
            "quorate-index",
            "quorate-rpc",
            "quorate-runtime",
        ],
    ),
    (
        "quorate-ingest",
        &["quorate-binlog", "quorate-rpc", "quorate-runtime"],
    ),
    // It knows the coordinator by its protocol and by the commands of the binary.
    (
        "quorate-local-cluster",
        &[
            "quorate-binlog",
            "quorate-ingest",
            "quorate-rpc",
            "quorate-runtime",
        ],
    ),
    (
        "quorate",
        &[
            "quorate-backup",
            "quorate-bbolt",
            "quorate-binlog",
            "quorate-coord",
            "quorate-datanode",
            "quorate-etcd",
            "quorate-etcd-server",
            "quorate-index",
            "quorate-ingest",
            "quorate-leadership",
            "quorate-local-cluster",
            "quorate-membership",
            "quorate-meta",
            "quorate-milvus",
            "quorate-objects",
            "quorate-raft-store",
            "quorate-replica",
            "quorate-rpc",
            "quorate-runtime",
            "quorate-server",
            "quorate-sidecar",
        ],
    ),
    // The same holds for this crate, whose command line is built like that of the binary. What it measures of a node or
    // a store is in their own crates.
    (
        "quorate-lab",
        &[
            "quorate",
            "quorate-binlog",
            "quorate-datanode",
            "quorate-ingest",
            "quorate-local-cluster",
            "quorate-malformed",
            "quorate-raft-store",
            "quorate-rpc",
            "quorate-runtime",
        ],
    ),
    (
        "quorate-tests",
        &[
            "quorate-fakes",
            "quorate-local-cluster",
            "quorate-objects",
            "quorate-planted",
            "quorate-rpc",
        ],
    ),
    ("quorate-example", &["quorate-rpc"]),
    ("xtask", &["quorate-rpc"]),
    // It knows the product by its protocol alone, as any client does.
    ("quorate-malformed", &["quorate-rpc"]),
    // For tests alone: nothing else may depend on it.
    ("quorate-fakes", &["quorate-rpc"]),
    // It shares no code with what it breaks: it starts processes and talks to them.
    ("quorate-jepsen", &["quorate-rpc"]),
];

/// The crates that may use everything.
const UNRESTRICTED: [&str; 2] = ["quorate-features", "quorate-sim"];

/// Packages that a crate must not reach, not even through others.
const UNREACHABLE: &[(&str, &[&str])] = &[
    ("quorate-meta", EFFECTS),
    ("quorate-etcd", EFFECTS),
    ("quorate-admin", &["quorate-coord"]),
    ("quorate-backup", &["quorate-coord"]),
    ("quorate-coord", &["quorate-backup"]),
    ("quorate-membership", &["quorate-coord", "quorate-server"]),
    ("quorate-milvus", &["quorate-coord"]),
    ("quorate-server", FILE_FORMATS),
    // Otherwise an edit of a subsystem would compile the tests of processes again.
    ("quorate-tests", &["quorate-meta", "quorate-raft-store"]),
];

/// A replica knows where files are, and never reads their rows.
const FILE_FORMATS: &[&str] = &["arrow-array", "arrow-schema", "hnsw_rs", "parquet"];

/// With these, a decision could depend on more than the state and the command.
const EFFECTS: &[&str] = &[
    "async-std",
    "chrono",
    "fastrand",
    "futures",
    "getrandom",
    "h2",
    "hyper",
    "librocksdb-sys",
    "mio",
    "object_store",
    "openraft",
    "rand",
    "rand_core",
    "reqwest",
    "rocksdb",
    "socket2",
    "time",
    "tokio",
    "tonic",
    "tower",
];

/// Packages that only some crates may use directly.
const KEPT_INSIDE: &[(&str, &[&str])] = &[
    ("age", &["quorate-backup"]),
    ("fst", &["quorate-index"]),
    ("hnsw_rs", &["quorate-index"]),
    // Every recorded metric must be declared.
    ("metrics", &["quorate-runtime"]),
    ("openraft", &["quorate-raft-store", "quorate-replica"]),
    ("rocksdb", &["quorate-raft-store"]),
];

/// The layers of `quorate-rpc`, lowest first.
const RPC_ORDER: &[&str] = &["protocol", "transport", "client", "serving"];

/// One line for each import against the order of a crate's modules.
pub(crate) fn source_violations(tree: &Tree) -> Vec<String> {
    let (code, mut violations) = (Code::of(tree), Vec::new());
    server::check(&code, &mut violations);
    order::check(&code, "crates/rpc/src", RPC_ORDER, &mut violations);
    violations
}

/// The dependencies between packages.
pub(crate) struct Graph {
    members: BTreeSet<String>,
    /// Direct normal dependencies by package name.
    edges: Edges,
    /// The same for tests.
    in_tests: Edges,
}

type Edges = BTreeMap<String, BTreeSet<String>>;

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
    workspace_members: Vec<String>,
    resolve: Resolve,
}

#[derive(Deserialize)]
struct Package {
    id: String,
    name: String,
}

#[derive(Deserialize)]
struct Resolve {
    nodes: Vec<Node>,
}

#[derive(Deserialize)]
struct Node {
    id: String,
    deps: Vec<Dependency>,
}

#[derive(Deserialize)]
struct Dependency {
    pkg: String,
    dep_kinds: Vec<DependencyKind>,
}

#[derive(Deserialize)]
struct DependencyKind {
    kind: Option<String>,
}

impl Graph {
    /// The graph of the workspace the command is run in.
    pub(crate) fn of_workspace() -> Result<Self> {
        let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
        let output = Command::new(cargo)
            .args(["metadata", "--format-version", "1", "--locked"])
            .output()
            .context("cannot run cargo metadata")?;
        if !output.status.success() {
            bail!(
                "cargo metadata failed: {}",
                String::from_utf8_lossy(&output.stderr).trim()
            );
        }
        let metadata = serde_json::from_slice(&output.stdout)
            .context("cargo metadata wrote what this program does not understand")?;
        Ok(Self::new(metadata))
    }

    fn new(metadata: Metadata) -> Self {
        let names: BTreeMap<&str, &str> = metadata
            .packages
            .iter()
            .map(|package| (package.id.as_str(), package.name.as_str()))
            .collect();
        let name = |id: &str| names.get(id).copied().unwrap_or(id).to_owned();
        let (mut edges, mut in_tests) = (Edges::new(), Edges::new());
        for node in &metadata.resolve.nodes {
            for dependency in &node.deps {
                for kind in &dependency.dep_kinds {
                    let edges = match kind.kind.as_deref() {
                        None => &mut edges,
                        Some("dev") => &mut in_tests,
                        Some(_) => continue,
                    };
                    // Several versions of a package count as one.
                    let targets = edges.entry(name(&node.id)).or_default();
                    targets.insert(name(&dependency.pkg));
                }
            }
        }
        Self {
            members: metadata
                .workspace_members
                .iter()
                .map(|id| name(id))
                .collect(),
            edges,
            in_tests,
        }
    }

    /// The crates of the workspace.
    pub(crate) fn members(&self) -> impl Iterator<Item = &str> {
        self.members.iter().map(String::as_str)
    }

    /// One line for each broken rule.
    pub(crate) fn violations(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for member in self.members().filter(|it| !UNRESTRICTED.contains(it)) {
            let Some((_, allowed)) = ALLOWED.iter().find(|(name, _)| *name == member) else {
                lines.push(format!(
                    "{member} has no rule; say in xtask/src/layers.rs what it may depend on"
                ));
                continue;
            };
            for target in self.direct(member) {
                if self.members.contains(target) && !allowed.contains(&target) {
                    lines.push(format!(
                        "{member} must not depend on {target}; it may depend on: {}",
                        if allowed.is_empty() {
                            "none of ours".to_owned()
                        } else {
                            allowed.join(", ")
                        }
                    ));
                }
            }
        }
        for (from, banned) in UNREACHABLE {
            for target in *banned {
                if let Some(path) = self.path(from, target) {
                    lines.push(format!(
                        "{from} must not reach {target}, but does: {}",
                        path.join(" -> ")
                    ));
                }
            }
        }
        for (target, users) in KEPT_INSIDE {
            for member in self.members() {
                let uses = |edges: &Edges| edges.get(member).is_some_and(|to| to.contains(*target));
                if !users.contains(&member) && (uses(&self.edges) || uses(&self.in_tests)) {
                    lines.push(format!(
                        "{member} must not use {target}; only {} may",
                        users.join(", ")
                    ));
                }
            }
        }
        lines
    }

    fn direct(&self, from: &str) -> impl Iterator<Item = &str> {
        self.edges
            .get(from)
            .into_iter()
            .flatten()
            .map(String::as_str)
    }

    /// A shortest way from one package to another.
    fn path(&self, from: &str, to: &str) -> Option<Vec<String>> {
        let mut came_from: BTreeMap<&str, &str> = BTreeMap::new();
        let mut queue = VecDeque::from([from]);
        while let Some(at) = queue.pop_front() {
            for next in self.direct(at) {
                if next == from || came_from.contains_key(next) {
                    continue;
                }
                came_from.insert(next, at);
                if next == to {
                    let mut path = vec![to.to_owned()];
                    let mut step = to;
                    while let Some(previous) = came_from.get(step) {
                        path.push((*previous).to_owned());
                        step = previous;
                    }
                    path.reverse();
                    return Some(path);
                }
                queue.push_back(next);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn graph(members: &[&str], edges: &[(&str, &str)]) -> Graph {
        let mut graph = Graph {
            members: members.iter().map(|&name| name.to_owned()).collect(),
            edges: Edges::new(),
            in_tests: Edges::new(),
        };
        for (from, to) in edges {
            let targets = graph.edges.entry((*from).to_owned()).or_default();
            targets.insert((*to).to_owned());
        }
        graph
    }

    #[test]
    fn the_rules_allow_what_they_say() {
        let edges = [
            ("quorate-replica", "quorate-meta"),
            ("quorate-replica", "openraft"),
            ("quorate-meta", "prost"),
            ("prost", "bytes"),
            ("openraft", "tokio"),
        ];
        let graph = graph(&["quorate-replica", "quorate-meta", "quorate-sim"], &edges);
        assert_eq!(graph.violations(), Vec::<String>::new());
    }

    #[test]
    fn a_dependency_against_the_direction_is_named() {
        let graph = graph(
            &["quorate-meta", "quorate-rpc"],
            &[("quorate-meta", "quorate-rpc")],
        );
        assert_eq!(
            graph.violations(),
            ["quorate-meta must not depend on quorate-rpc; it may depend on: quorate-planted"]
        );
    }

    #[test]
    fn what_is_reached_through_others_is_shown_with_the_way() {
        let graph = graph(
            &["quorate-meta"],
            &[
                ("quorate-meta", "a"),
                ("a", "b"),
                ("b", "tokio"),
                ("b", "a"),
            ],
        );
        assert_eq!(
            graph.violations(),
            ["quorate-meta must not reach tokio, but does: quorate-meta -> a -> b -> tokio"]
        );
    }

    #[test]
    fn openraft_stays_where_it_is_kept() {
        let mut graph = graph(&["quorate-datanode"], &[("quorate-datanode", "openraft")]);
        assert_eq!(graph.violations().len(), 1);
        std::mem::swap(&mut graph.edges, &mut graph.in_tests);
        assert_eq!(graph.violations().len(), 1);
    }

    #[test]
    fn a_new_crate_needs_a_rule() {
        let graph = graph(&["quorate-new"], &[]);
        assert!(graph.violations()[0].contains("has no rule"));
    }
}
