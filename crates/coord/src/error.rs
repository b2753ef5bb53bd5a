//! Constructors for DataCoord-specific [`ApiError`]s.

pub use quorate_leadership::{ApiError, Result};
use quorate_meta::text::truncate;
use quorate_meta::{RejectReason, SegmentId};
use quorate_rpc::status::Code;

use crate::reported_logs::LogProblem;

/// The "segment not found" error, with Milvus's message.
pub(crate) fn no_segment(id: SegmentId) -> ApiError {
    let detail = format!("segment not found[segment={id}]");
    ApiError::Rejected(RejectReason::SegmentNotFound, detail)
}

/// The "index not found" error, with Milvus's message. With an empty name, it is how Milvus reports an empty list.
pub(crate) fn no_index(name: &str) -> ApiError {
    let text = format!("index not found[indexName={}]", truncate(name));
    match name {
        "" => ApiError::Failed(Code::IndexNotFound, text),
        _ => ApiError::NotFound(Some(Code::IndexNotFound), text),
    }
}

impl From<LogProblem> for ApiError {
    fn from(problem: LogProblem) -> Self {
        match problem {
            LogProblem::Impossible(..) => Self::Invalid(problem.to_string()),
            _ => Self::Rejected(RejectReason::IllegalState, problem.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_leadership::Consistency;
    use quorate_rpc::Staleness;

    use super::*;

    #[test]
    fn a_stale_read_never_reports_not_found() {
        let stale = Consistency::Stale(Staleness {
            index: 7,
            age: Duration::from_secs(1),
        });
        for error in [no_segment(SegmentId(1)), no_index("vectors")] {
            assert_eq!(Consistency::Linearizable.client_error(error.clone()), error);
            let from_memory = stale.client_error(error);
            assert!(from_memory.is_transport(), "{from_memory}");
        }
        // `no_index("")` means that the collection has no indexes.
        for other in [
            ApiError::Invalid("no segment is named".into()),
            no_index(""),
        ] {
            assert_eq!(stale.client_error(other.clone()), other);
        }
    }
}
