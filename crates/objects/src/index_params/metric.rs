//! The distance metrics of vector indexes, by their names in Milvus.

use std::fmt;

/// How the distance of two vectors is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Metric {
    /// Euclidean distance.
    L2,
    /// Angle between the vectors.
    Cosine,
    /// Inner product.
    InnerProduct,
    /// Bits that differ.
    Hamming,
    /// Bits that are not in both, of those that are in either.
    Jaccard,
}

impl Metric {
    /// All metrics.
    pub const ALL: [Metric; 5] = [
        Metric::L2,
        Metric::Cosine,
        Metric::InnerProduct,
        Metric::Hamming,
        Metric::Jaccard,
    ];
    /// Those that compare vectors of floats.
    pub const FLOATS: [Metric; 3] = [Metric::L2, Metric::Cosine, Metric::InnerProduct];
    /// Those that compare vectors of bits.
    pub const BITS: [Metric; 2] = [Metric::Hamming, Metric::Jaccard];

    /// Milvus's name.
    pub fn name(self) -> &'static str {
        match self {
            Metric::L2 => "L2",
            Metric::Cosine => "COSINE",
            Metric::InnerProduct => "IP",
            Metric::Hamming => "HAMMING",
            Metric::Jaccard => "JACCARD",
        }
    }

    /// The metric of a name, in capitals or not.
    pub fn from_name(name: &str) -> Option<Metric> {
        Self::ALL
            .into_iter()
            .find(|metric| metric.name().eq_ignore_ascii_case(name))
    }
}

impl fmt::Display for Metric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_of_milvus() {
        for metric in Metric::ALL {
            assert_eq!(Metric::from_name(metric.name()), Some(metric));
        }
        assert_eq!(Metric::from_name("cosine"), Some(Metric::Cosine));
        assert_eq!(Metric::from_name("TANIMOTO"), None);
    }
}
