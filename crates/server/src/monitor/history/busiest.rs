//! Selects the busiest methods for a sample, which can hold only a limited number of them.

use std::collections::BTreeMap;

use crate::metrics::requests::MethodId;

/// Requests per second, by method.
pub(super) type Rates = BTreeMap<MethodId, f64>;

/// Returns up to `limit` methods with the highest rates, omitting those without requests.
pub(super) fn highest(rates: Rates, limit: usize) -> Vec<(MethodId, f64)> {
    let active = rates.into_iter().filter(|(_, rate)| *rate > 0.0);
    let mut active: Vec<_> = active.collect();
    active.sort_by(|(_, one), (_, other)| other.total_cmp(one));
    active.truncate(limit);
    active
}

/// Up to `N` methods with their rates.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Busiest<const N: usize> {
    methods: [MethodId; N],
    rates: [f64; N],
    count: usize,
}

impl<const N: usize> Busiest<N> {
    /// Keeps the `N` methods with the highest rates.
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

    /// The rate of a method. NaN if the method is absent from a full sample, because it may have been dropped.
    pub(super) fn rate(&self, method: MethodId) -> f64 {
        let known = self.iter().find(|(known, _)| *known == method);
        match known {
            Some((_, rate)) => rate,
            None if self.count == N => f64::NAN,
            None => 0.0,
        }
    }
}
