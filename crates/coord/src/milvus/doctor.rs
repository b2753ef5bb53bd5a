//! Checks the metadata of a Milvus of any release, while it runs. Nothing is written, to its keys or its object store.
//!
//! All keys are read at one revision. Milvus makes some changes in several steps, and deletes files after their
//! metadata has changed, so a segment that looks damaged is checked again at the latest revision. What this release
//! does not understand is reported as not checked.

mod bucket;
mod catalog;
mod findings;
mod recheck;
mod roots;
mod segments;
mod sessions;
mod survey;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use quorate_etcd::EtcdRefusal;
use quorate_etcd::api::RangeRequest;
use quorate_rpc::proto::quorate::doctor::MilvusReport;

use super::MilvusKeys;
use super::stored::{KeyReader, SegmentPage};
use crate::outbound::objects::{Objects, ObjectsError};
use bucket::Inventory;
use catalog::Catalog;
use findings::Findings;
use segments::SegmentChecks;
use survey::Survey;

pub use super::stored::KeySource;
pub use catalog::CHECKPOINT_LAG_MAX;
pub use findings::{Check, EXAMPLES_MAX, Severity, counted, format_age};
pub use quorate_etcd_server::{EtcdError, EtcdResult};
pub use roots::{Roots, find_roots};
pub use sessions::{Session, find_sessions};

/// Segments read at a time.
const PAGE: usize = 1999;
/// How often the check starts, if the store compacts its revision.
const ATTEMPTS: usize = 3;

/// Why there is no report.
#[derive(Debug, thiserror::Error)]
pub enum DoctorError {
    /// The keys cannot be read.
    #[error("cannot read Milvus's keys: {0}")]
    Keys(#[from] EtcdError),
    /// The object store cannot be read.
    #[error(transparent)]
    Objects(#[from] ObjectsError),
    /// There is no Milvus at this root path.
    #[error("there are no Milvus keys under {0}/meta/")]
    NoMilvus(String),
}

/// The Milvus to check.
pub struct Patient<'a> {
    /// Where its keys are.
    pub source: &'a dyn KeySource,
    /// Its `etcd.rootPath`.
    pub root_path: &'a str,
    /// Its object store, if its files are to be checked.
    pub objects: Option<Arc<dyn Objects>>,
    /// The keys can change, and the store has other clients. False for a file.
    pub is_live: bool,
}

/// Checks a Milvus deployment.
///
/// # Errors
/// Its keys or its object store cannot be read, or it does not exist.
pub async fn examine(patient: &Patient<'_>) -> Result<MilvusReport, DoctorError> {
    for _ in 1..ATTEMPTS {
        match examine_once(patient).await {
            Err(DoctorError::Keys(EtcdError::Refused(EtcdRefusal::Compacted))) => {}
            result => return result,
        }
    }
    examine_once(patient).await
}

async fn examine_once(patient: &Patient<'_>) -> Result<MilvusReport, DoctorError> {
    let root_path = patient.root_path.trim_end_matches('/');
    let keys = &MilvusKeys::new(root_path);
    let probe = patient.source.range(RangeRequest {
        key: keys.session("id").into(),
        ..RangeRequest::default()
    });
    let reader = &KeyReader {
        source: patient.source,
        revision: probe.await?.header.map_or(0, |header| header.revision),
        is_paced: patient.is_live,
    };
    let mut findings = Findings::default();
    let mut survey = Survey::read(reader, keys, root_path).await?;
    let catalog = Catalog::read(reader, keys, &mut findings).await?;
    let objects = patient
        .objects
        .as_ref()
        .filter(|_| !survey.has_quorate_datacoord);
    let mut inventory = objects.map(|_| Inventory::default());
    let mut checks = SegmentChecks::new(&catalog);
    let mut next = Some(String::new());
    while let Some(from) = next {
        let page = SegmentPage::read(reader, keys, &from, PAGE).await?;
        survey.add_page(&page);
        checks.add_page(&page, &mut findings);
        if let Some(inventory) = &mut inventory {
            inventory.add_page(&page, &catalog);
        }
        next = page.next;
    }
    if !survey.has_metadata() {
        return Err(DoctorError::NoMilvus(root_path.to_owned()));
    }
    let totals = checks.finish(&mut findings);
    catalog.check(&survey, &totals, &mut findings);
    let mut report = MilvusReport {
        root_path: root_path.to_owned(),
        revision: reader.revision,
        collections: catalog
            .root
            .collections
            .values()
            .filter(|it| !it.is_dropped())
            .count() as u64,
        live_segments: totals.live,
        dropped_segments: totals.dropped,
        ..MilvusReport::default()
    };
    match objects.zip(inventory) {
        Some((objects, inventory)) => {
            let compared = inventory.compare(objects, &catalog, &survey, &mut findings);
            (report.files, report.storage) = compared.await?;
        }
        None if survey.has_quorate_datacoord => {}
        None => findings.not_checked(
            "files: run `quorate doctor --object-store URL` with Milvus's bucket and minio.rootPath",
        ),
    }
    recheck::confirm(patient, keys, &catalog, &mut findings).await?;
    survey.finish(&mut report, &mut findings);
    findings.finish(&mut report);
    Ok(report)
}
