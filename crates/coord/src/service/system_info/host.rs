//! Process and host information for `system_info`. Values that the kernel does not report are omitted.

use std::time::{Duration, SystemTime};

use quorate_runtime::memory;
use serde_json::{Value, json};

/// Adds hardware and times to the leader's component. `began_ms` is when it became the DataCoord.
pub(super) fn describe(own: &mut Value, began_ms: u64) {
    let cores = std::thread::available_parallelism()
        .ok()
        .map(|it| it.get() as u64);
    for (name, value) in [
        ("cpu_core_count", cores),
        ("memory", memory::total_bytes()),
        ("memory_usage", memory::resident_bytes()),
    ] {
        if let Some(value) = value {
            own["hardware_infos"][name] = json!(value);
        }
    }
    own["system_info"]["system_version"] = json!(concat!("quorate ", env!("CARGO_PKG_VERSION")));
    let began = SystemTime::UNIX_EPOCH + Duration::from_millis(began_ms);
    // As Go prints a time.
    let began = humantime::format_rfc3339_millis(began).to_string();
    let began = began.replace('T', " ").replace('Z', " +0000 UTC");
    own["created_time"] = json!(began);
    own["updated_time"] = json!(began);
}
