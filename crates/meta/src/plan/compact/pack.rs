//! Chooses the segments to merge, by greedy bin packing with the fullest first.

use std::cmp::Reverse;

use super::{Fit, PlanPolicy, TASKS_MAX};
use crate::model::Segment;

/// With more small segments in a group than this they are merged even into one that is not full.
pub(super) const SMALL_MAX: usize = 10;

/// How the segments were packed.
pub(super) struct Packed<'a> {
    pub buckets: Vec<Vec<&'a Segment>>,
    /// Small segments that fit into no task.
    pub left: Vec<&'a Segment>,
    /// Why the small ones that are left make no merge. `None`: there are as many tasks as one run plans.
    pub short: Option<Fit>,
}

/// How full a segment is, per mille of its capacity in bytes or rows, whichever is more.
pub(super) fn fullness(segment: &Segment, policy: &PlanPolicy) -> u64 {
    Load::of(segment).permille(policy)
}

pub(super) fn is_small(segment: &Segment, policy: &PlanPolicy) -> bool {
    fullness(segment, policy) < u64::from(policy.compact.small_permille)
}

/// Bytes and rows together.
#[derive(Clone, Copy, Default)]
struct Load {
    bytes: u128,
    rows: u128,
}

impl Load {
    fn of(segment: &Segment) -> Self {
        Self {
            bytes: u128::from(segment.merge_bytes()),
            rows: u128::try_from(segment.rows).unwrap_or(0),
        }
    }

    fn plus(self, other: Self) -> Self {
        Self {
            bytes: self.bytes + other.bytes,
            rows: self.rows + other.rows,
        }
    }

    fn permille(self, policy: &PlanPolicy) -> u64 {
        let share = |part: u128, whole: u128| part * 1000 / whole.max(1);
        let most = share(self.bytes, u128::from(policy.segment.size_bytes_max)).max(share(
            self.rows,
            u128::try_from(policy.segment.rows_max).unwrap_or(0),
        ));
        u64::try_from(most).unwrap_or(u64::MAX)
    }
}

struct Bucket<'a> {
    inputs: Vec<&'a Segment>,
    load: Load,
}

impl<'a> Bucket<'a> {
    fn new(first: Option<&'a Segment>) -> Self {
        Self {
            inputs: first.into_iter().collect(),
            load: first.map(Load::of).unwrap_or_default(),
        }
    }

    /// Takes what fits, the fullest first.
    fn fill(&mut self, from: &mut Vec<&'a Segment>, limit_permille: u64, policy: &PlanPolicy) {
        from.retain(|segment| {
            let with = self.load.plus(Load::of(segment));
            let fits = self.inputs.len() < policy.compact.merge_inputs_max
                && with.permille(policy) <= limit_permille;
            if fits {
                self.load = with;
                self.inputs.push(segment);
            }
            !fits
        });
    }
}

/// Packs `priority` segments, which are rewritten in any case, and `small` ones.
///
/// 1. Small ones fill segments of their own.
/// 2. Each priority segment takes small ones along as far as they fit; one that is over-full goes
///    alone (Milvus #40343).
/// 3. Small ones that are left are squeezed in, somewhat over capacity.
pub(super) fn pack<'a>(
    mut priority: Vec<&'a Segment>,
    mut small: Vec<&'a Segment>,
    policy: &PlanPolicy,
    forced: bool,
) -> Packed<'a> {
    let order = |segment: &&Segment| (Reverse(fullness(segment, policy)), segment.id);
    priority.sort_by_key(order);
    small.sort_by_key(order);
    let (mut buckets, short) = own_buckets(&mut small, policy, forced);
    for segment in priority {
        let mut bucket = Bucket::new(Some(segment));
        if buckets.len() < TASKS_MAX {
            bucket.fill(&mut small, 1000, policy);
        }
        buckets.push(bucket);
    }
    for bucket in buckets.iter_mut().take(TASKS_MAX) {
        bucket.fill(
            &mut small,
            u64::from(policy.compact.expansion_permille),
            policy,
        );
    }
    Packed {
        buckets: buckets.into_iter().map(|bucket| bucket.inputs).collect(),
        left: small,
        short,
    }
}

/// Packs like Milvus 2.3.5. Segments that end up in a bucket are taken out of `others`.
///
/// 1. Each priority segment takes other priority segments along, then small ones, as far as they fit.
/// 2. Small ones are merged if there are enough of them, or if at least two nearly fill a segment.
/// 3. Small ones that are left are squeezed into these buckets, or else into one of `others`.
pub(super) fn pack_as_milvus<'a>(
    mut priority: Vec<&'a Segment>,
    mut small: Vec<&'a Segment>,
    others: &mut Vec<&'a Segment>,
    policy: &PlanPolicy,
) -> Packed<'a> {
    let order = |segment: &&Segment| (Reverse(fullness(segment, policy)), segment.id);
    priority.sort_by_key(order);
    small.sort_by_key(order);
    let mut buckets = Vec::new();
    while !priority.is_empty() {
        let mut bucket = Bucket::new(Some(priority.remove(0)));
        if buckets.len() < TASKS_MAX {
            bucket.fill(&mut priority, 1000, policy);
            bucket.fill(&mut small, 1000, policy);
        }
        buckets.push(bucket);
    }
    let compact = &policy.compact;
    let full = u64::from(compact.full_permille.max(compact.small_permille));
    let (mut left, mut short) = (Vec::new(), None);
    while !small.is_empty() && buckets.len() < TASKS_MAX {
        // The fullest one, with the emptiest ones.
        let mut bucket = Bucket::new(Some(small.remove(0)));
        small.reverse();
        bucket.fill(&mut small, 1000, policy);
        small.reverse();
        let (inputs, fill_permille) = (bucket.inputs.len(), bucket.load.permille(policy));
        if inputs >= compact.merge_inputs_min || (inputs > 1 && fill_permille > full) {
            buckets.push(bucket);
            continue;
        }
        left.extend(bucket.inputs);
        short = Some(Fit {
            segments: inputs,
            segments_min: compact.merge_inputs_min,
            fill_permille,
            fill_permille_min: full,
        });
    }
    let expanded = u64::from(compact.expansion_permille);
    for bucket in buckets.iter_mut().take(TASKS_MAX) {
        bucket.fill(&mut left, expanded, policy);
    }
    others.sort_by_key(|segment| Reverse(order(segment)));
    others.retain(|segment| {
        let mut bucket = Bucket::new(Some(segment));
        bucket.fill(&mut left, expanded, policy);
        let is_alone = bucket.inputs.len() == 1;
        if !is_alone {
            buckets.push(bucket);
        }
        is_alone
    });
    Packed {
        buckets: buckets.into_iter().map(|bucket| bucket.inputs).collect(),
        short: short.filter(|_| small.is_empty()),
        left: [left, small].concat(),
    }
}

/// Buckets of small segments alone, and what was not enough for another one. A bucket is worth its writing when it
/// becomes nearly full or holds as many as it may; with very many small ones, or by hand, a part-filled one will do.
fn own_buckets<'a>(
    small: &mut Vec<&'a Segment>,
    policy: &PlanPolicy,
    forced: bool,
) -> (Vec<Bucket<'a>>, Option<Fit>) {
    let too_many = small.len() > SMALL_MAX;
    let inputs_min = match forced {
        true => 2,
        false => policy.compact.merge_inputs_min.max(2),
    };
    let full = u64::from(policy.compact.full_permille);
    let mut buckets = Vec::new();
    while buckets.len() < TASKS_MAX {
        let mut rest = small.clone();
        let mut bucket = Bucket::new(None);
        bucket.fill(&mut rest, 1000, policy);
        let (inputs, fill_permille) = (bucket.inputs.len(), bucket.load.permille(policy));
        let worth = forced
            || too_many
            || inputs >= policy.compact.merge_inputs_max
            || fill_permille >= full;
        if inputs < inputs_min || !worth {
            let short = Fit {
                segments: inputs,
                segments_min: inputs_min,
                fill_permille,
                fill_permille_min: full,
            };
            return (buckets, Some(short));
        }
        *small = rest;
        buckets.push(bucket);
    }
    (buckets, None)
}
