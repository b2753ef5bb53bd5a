//! Decides which replica has diverged when state digests differ at the same log index. The majority of voters wins, so
//! that a diverged leader cannot take the others out of service.

use quorate_raft_store::StateMark;

/// The result of a comparison, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StateVerdict {
    /// No digests differ, or there are none to compare.
    Agreed,
    /// Another replica differs at this index, but no majority agrees against this one.
    Disputed(u64),
    /// A majority of the voters agrees on a different state at this index.
    Outvoted(u64),
}

/// Compares this replica's digests with those of the other voters. `quorum` is the size of a majority of all voters.
pub fn verdict(own: &[StateMark], others: &[Vec<StateMark>], quorum: usize) -> StateVerdict {
    let mut found = StateVerdict::Agreed;
    for mark in own {
        let differing: Vec<[u8; 32]> = others
            .iter()
            .filter_map(|marks| marks.iter().find(|other| other.index == mark.index))
            .map(|other| other.digest)
            .filter(|digest| *digest != mark.digest)
            .collect();
        let agreeing = |digest| differing.iter().filter(|other| *other == digest).count();
        if differing.iter().any(|digest| agreeing(digest) >= quorum) {
            return StateVerdict::Outvoted(mark.index);
        }
        if !differing.is_empty() && found == StateVerdict::Agreed {
            found = StateVerdict::Disputed(mark.index);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Marks at the indexes 256, 512 … with these digests. A digest of 0 omits the mark.
    fn marks(digests: &[u8]) -> Vec<StateMark> {
        digests
            .iter()
            .zip(1..)
            .filter(|(digest, _)| **digest != 0)
            .map(|(digest, number)| StateMark {
                index: number * 256,
                digest: [*digest; 32],
            })
            .collect()
    }

    #[test]
    fn the_majority_is_right() {
        #[allow(clippy::type_complexity)]
        let table: &[(&str, &[u8], &[&[u8]], usize, StateVerdict)] = &[
            (
                "equal",
                &[1, 2],
                &[&[1, 2], &[1, 2]],
                2,
                StateVerdict::Agreed,
            ),
            (
                "nothing in common",
                &[1],
                &[&[0, 2], &[]],
                2,
                StateVerdict::Agreed,
            ),
            (
                "this one differs",
                &[1, 3],
                &[&[1, 2], &[1, 2]],
                2,
                StateVerdict::Outvoted(512),
            ),
            (
                "another one differs",
                &[1, 2],
                &[&[1, 2], &[1, 3]],
                2,
                StateVerdict::Disputed(512),
            ),
            (
                "only one to compare with",
                &[1, 3],
                &[&[1, 2]],
                2,
                StateVerdict::Disputed(512),
            ),
            (
                "all differ",
                &[1],
                &[&[2], &[3]],
                2,
                StateVerdict::Disputed(256),
            ),
            (
                "two of five",
                &[1],
                &[&[2], &[2], &[1], &[1]],
                3,
                StateVerdict::Disputed(256),
            ),
            (
                "one is behind",
                &[1, 3],
                &[&[1, 2], &[1]],
                2,
                StateVerdict::Disputed(512),
            ),
            (
                "it was behind",
                &[1, 3, 4],
                &[&[1, 2, 5], &[1, 0, 5]],
                2,
                StateVerdict::Outvoted(768),
            ),
        ];
        for (name, own, others, quorum, expected) in table {
            let others: Vec<Vec<StateMark>> = others.iter().map(|other| marks(other)).collect();
            assert_eq!(verdict(&marks(own), &others, *quorum), *expected, "{name}");
        }
    }
}
