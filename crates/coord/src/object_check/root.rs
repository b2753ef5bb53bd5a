//! Rejects files that a data node has written outside the cluster's object store (`docs/rules.md` §4.13).

use std::collections::BTreeMap;

use quorate_meta::command::Command;
use quorate_meta::text::truncate_reason;
use quorate_objects::check::{ExpectedFile, ExpectedSize, FileState, examine_files};
use quorate_objects::{IndexPath, LogPath};

use crate::coordinator::Coordinator;
use crate::error::{ApiError, Result};

impl Coordinator {
    /// Checks that the root in each path is the object store, where the file check and garbage collection look. A node
    /// may mount it under another name, so one file of each unknown root is looked up.
    ///
    /// # Errors
    /// A root is another place, or the store failed.
    pub(crate) async fn check_roots(&self, command: &Command) -> Result<()> {
        let settings = self.settings();
        // Milvus reads files by their saved paths, and its data nodes exit when a save is rejected.
        let Some(objects) = self.objects().filter(|_| !settings.mode.is_milvus()) else {
            return Ok(());
        };
        let mut samples = BTreeMap::new();
        for path in new_paths(command).into_iter().filter(|it| !it.is_empty()) {
            let binlog = LogPath::parse(path).ok().map(|it| it.to_string());
            if let Some(below) = binlog.or_else(|| Some(IndexPath::parse(path).ok()?.to_string()))
                && let Some(root) = path.strip_suffix(&below).filter(|it| !it.is_empty())
            {
                samples.entry(root.trim_end_matches('/')).or_insert(below);
            }
        }
        samples.retain(|root, _| *root != settings.object_store.root().trim_end_matches('/'));
        let expected = samples.values().map(|path| ExpectedFile {
            path: path.clone(),
            size: ExpectedSize::AtLeast(0),
            index: None,
        });
        let expected = expected.collect();
        let states = examine_files(objects, expected).await;
        let states = states.map_err(|error| ApiError::Internal(error.to_string()))?;
        match samples
            .iter()
            .find(|(_, path)| states.get(*path) == Some(&FileState::Missing))
        {
            None => Ok(()),
            Some((root, path)) => Err(ApiError::Invalid(format!(
                "{}/ is not the root of the object store, which has no {path}; write files directly below \
                 quorate.objectStore.url",
                truncate_reason(root)
            ))),
        }
    }
}

/// The paths of the files that a command adds. An empty one follows from the file's IDs.
fn new_paths(command: &Command) -> Vec<&String> {
    match command {
        Command::SaveBinlogs(save) => save.refs.iter().map(|it| &it.path).collect(),
        Command::FinishCompaction(finish) => {
            let outputs = finish.outputs.iter().flat_map(|it| &it.refs);
            let deltas = finish.deltas.iter().flat_map(|it| &it.refs);
            outputs.chain(deltas).map(|it| &it.path).collect()
        }
        Command::FinishIndexBuild(finish) => finish.files.iter().collect(),
        _ => Vec::new(),
    }
}
