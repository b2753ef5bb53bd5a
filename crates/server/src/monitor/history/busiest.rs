//! Selects the busiest methods for a sample, which can hold only a limited number of them.

use std::collections::BTreeMap;

use crate::metrics::requests::MethodId;

/// Calls a second, by method.
pub(super) type Rates = BTreeMap<MethodId, f64>;

/// The methods with the highest rates, `most` at most. Those that were not called are left out.
pub(super) fn highest(rates: Rates, most: usize) -> Vec<(MethodId, f64)> {
    let called = rates.into_iter().filter(|(_, rate)| *rate > 0.0);
    let mut called: Vec<_> = called.collect();
    called.sort_by(|(_, one), (_, other)| other.total_cmp(one));
    called.truncate(most);
    called
}

/// Up to `N` methods with their rates.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Busiest<const N: usize> {
    methods: [MethodId; N],
    rates: [f64; N],
    count: usize,
}

impl<const N: usize> Busiest<N> {
    /// Those with the highest rates.
    pub(super) fn of(rates: Rates) -> Self {
        let highest = highest(rates, N);
        let mut busiest = Self {
            methods: [MethodId::default(); N],
            rates: [0.0; N],
            count: highest.len(),
        };
        for (at, (method, rate)) in highest.into_iter().enumerate() {
            busiest.methods[at] = method;
            busiest.rates[at] = rate;
        }
        busiest
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (MethodId, f64)> {
        let all = self.methods.into_iter().zip(self.rates);
        all.take(self.count)
    }

    /// The rate of a method. It is not known of one that had no place in a full sample.
    pub(super) fn rate(&self, method: MethodId) -> f64 {
        let known = self.iter().find(|(known, _)| *known == method);
        match known {
            Some((_, rate)) => rate,
            None if self.count == N => f64::NAN,
            None => 0.0,
        }
    }
}
