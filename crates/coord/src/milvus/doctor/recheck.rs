//! Checks suspect segments again at the latest revision, so that a change in progress is not reported as damage.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_rpc::proto::milvus::index::IndexInfo;

use super::bucket::{binlog_files, index_files, is_finished};
use super::catalog::{Catalog, read_indexes};
use super::findings::{Check, Findings, Suspect};
use super::segments::{described, is_live, problems};
use super::{DoctorError, Patient};
use crate::milvus::stored::{KeyReader, SegmentPage};
use crate::milvus::{MilvusKeys, SegmentKeys};
use crate::object_check::{ExpectedFile, examine_files};
use crate::outbound::objects::{Objects, ObjectsError};

/// Time for Milvus to finish a change that takes several transactions.
const SETTLE: Duration = Duration::from_secs(2);

/// Turns the suspects that still have their problem into findings.
pub(super) async fn confirm(
    patient: &Patient<'_>,
    keys: &MilvusKeys,
    catalog: &Catalog,
    findings: &mut Findings,
) -> Result<(), DoctorError> {
    let suspects = findings.take_suspects();
    if suspects.is_empty() {
        return Ok(());
    }
    if patient.is_live {
        tokio::time::sleep(SETTLE).await;
    }
    let reader = &KeyReader::latest(patient.source);
    let (indexes, _) = read_indexes(reader, keys, &mut Findings::default()).await?;
    for Suspect {
        check,
        segment,
        text,
    } in suspects
    {
        let page = SegmentPage::read_one(reader, keys, &segment).await?;
        let Some(now) = page
            .segments
            .get(&segment)
            .filter(|it| is_live(&it.segment))
        else {
            continue;
        };
        let with_segment = |problem| format!("{}: {problem}", described(&now.segment, catalog));
        let text = match (check, &patient.objects) {
            (Check::BinlogFiles, Some(objects)) => first_problem(objects, binlog_files(now), 0)
                .await?
                .map(with_segment),
            (Check::IndexFiles, Some(objects)) => index_problem(objects, now, &indexes)
                .await?
                .map(with_segment),
            (Check::CompactionInputLive, _) => Some(text),
            _ => problems(now, catalog)
                .find(|(found, _)| *found == check)
                .map(|(_, text)| text),
        };
        if let Some(text) = text {
            findings.add(check, &text);
        }
    }
    Ok(())
}

/// The first problem of files that together have at least `bytes_min` bytes.
async fn first_problem(
    objects: &Arc<dyn Objects>,
    files: Vec<ExpectedFile>,
    bytes_min: u64,
) -> Result<Option<String>, ObjectsError> {
    let states = examine_files(objects, files).await?;
    let mut problems = states
        .iter()
        .filter_map(|(path, state)| state.problem(path));
    let bytes: u64 = states.values().map(|state| state.bytes()).sum();
    Ok(
        match (problems.next(), problems.count(), states.keys().next()) {
            (Some(problem), 0, _) => Some(problem),
            (Some(problem), more, _) => {
                Some(format!("{problem}, with {more} more of its files damaged"))
            }
            (None, _, Some(path)) if bytes < bytes_min => {
                let directory = path.rsplit_once('/').map_or("", |(directory, _)| directory);
                Some(format!(
                    "the files in {directory}/ are truncated to {bytes} of {bytes_min} bytes"
                ))
            }
            (None, ..) => None,
        },
    )
}

async fn index_problem(
    objects: &Arc<dyn Objects>,
    keys: &SegmentKeys,
    indexes: &BTreeMap<i64, IndexInfo>,
) -> Result<Option<String>, ObjectsError> {
    for build in keys.builds.iter().filter(|build| is_finished(build)) {
        if let Some(index) = indexes.get(&build.index_id)
            && let Some(problem) =
                first_problem(objects, index_files(build), build.serialize_size).await?
        {
            return Ok(Some(format!("index {}: {problem}", index.index_name)));
        }
    }
    Ok(None)
}
