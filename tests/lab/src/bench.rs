//! Measurements of a cluster of real processes, started for it, or of the work of one node.

pub mod api;
pub mod backup;
mod callers;
pub mod capacity;
mod collection;
pub mod compaction;
pub mod cost;
pub mod etcd;
pub mod large;
mod latencies;
pub mod milvus;
mod paced;
pub mod scale;
mod segments;
pub mod sidecar;
pub mod store;

/// The value in the middle; 0 of none.
fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    match values.len() {
        0 => 0.0,
        count if count.is_multiple_of(2) => f64::midpoint(values[middle - 1], values[middle]),
        _ => values[middle],
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_median_is_in_the_middle() {
        let median = |values: &[f64]| super::median(values.iter().copied());
        assert_eq!(median(&[3.0, 1.0, 2.0]).to_bits(), 2f64.to_bits());
        assert_eq!(median(&[4.0, 1.0, 2.0, 3.0]).to_bits(), 2.5f64.to_bits());
    }
}
