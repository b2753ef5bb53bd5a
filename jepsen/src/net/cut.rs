//! Cuts between hosts, as a list of directions, and the firewall rules that make them.

use std::fmt::Write;
use std::net::Ipv4Addr;

/// The clients, which run on this machine itself and not on a host.
pub const CLIENTS: u8 = 254;

/// Loss of packets from one host to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cut {
    /// The sender.
    pub from: u8,
    /// The receiver.
    pub to: u8,
    /// Percentage of lost packets.
    pub percent: u8,
}

/// Cuts all packets from some hosts to others.
pub fn away(from: &[u8], to: &[u8]) -> Vec<Cut> {
    let pairs = from
        .iter()
        .flat_map(|from| to.iter().map(move |to| (*from, *to)));
    pairs
        .filter(|(from, to)| from != to)
        .map(|(from, to)| Cut {
            from,
            to,
            percent: 100,
        })
        .collect()
}

/// Cuts all packets between some hosts and others.
pub fn both(some: &[u8], others: &[u8]) -> Vec<Cut> {
    [away(some, others), away(others, some)].concat()
}

/// Cuts that leave a ring of hosts, in which each reaches only its two neighbours.
pub fn ring(hosts: &[u8]) -> Vec<Cut> {
    let far = |from: usize, to: usize| {
        let apart = from.abs_diff(to);
        apart > 1 && apart < hosts.len() - 1
    };
    let mut cuts = Vec::new();
    for (from, own) in hosts.iter().enumerate() {
        let others = hosts.iter().enumerate().filter(|(to, _)| far(from, *to));
        let others: Vec<u8> = others.map(|(_, other)| *other).collect();
        cuts.extend(away(&[*own], &others));
    }
    cuts
}

/// The rules of one host, which replace all that it had. Packets are dropped where they arrive, except for those to the
/// clients, whose side has no rules.
pub(super) fn rules(cuts: &[Cut], host: u8, address: impl Fn(u8) -> Ipv4Addr) -> String {
    let mut arriving = String::new();
    let mut leaving = String::new();
    for cut in cuts {
        let (chain, side, other) = match (cut.from, cut.to) {
            (_, to) if to == host => (&mut arriving, "saddr", cut.from),
            (from, CLIENTS) if from == host => (&mut leaving, "daddr", CLIENTS),
            _ => continue,
        };
        let some = match cut.percent {
            100.. => String::new(),
            percent => format!("numgen random mod 100 < {percent} "),
        };
        let _ = writeln!(chain, "    ip {side} {} {some}counter drop", address(other));
    }
    format!(
        "table inet quorate\ndelete table inet quorate\ntable inet quorate {{\n  chain in {{\n    \
         type filter hook input priority -200; policy accept;\n{arriving}  }}\n  chain out {{\n    \
         type filter hook output priority -200; policy accept;\n{leaving}  }}\n}}\n"
    )
}

/// The sum of the packet counters in the output of `nft list`.
pub(super) fn counted(listed: &str) -> u64 {
    let words: Vec<&str> = listed.split_whitespace().collect();
    words
        .windows(3)
        .filter(|words| words[..2] == ["counter", "packets"])
        .filter_map(|words| words[2].parse::<u64>().ok())
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_a_ring_everybody_reaches_the_neighbours_only() {
        let cuts = ring(&[1, 2, 3, 4, 5]);
        for host in 1..=5u8 {
            let mut lost: Vec<u8> = cuts
                .iter()
                .filter(|cut| cut.from == host)
                .map(|cut| cut.to)
                .collect();
            lost.sort_unstable();
            let mut far = [(host + 1) % 5 + 1, (host + 2) % 5 + 1];
            far.sort_unstable();
            assert_eq!(lost, far, "of host {host}");
        }
    }

    #[test]
    fn a_cut_in_one_direction_leaves_the_other() {
        let cuts = away(&[1], &[1, 2]);
        assert_eq!(cuts.len(), 1);
        let rules_of = |host| rules(&cuts, host, |other| Ipv4Addr::new(10, 1, 0, other));
        assert!(rules_of(2).contains("ip saddr 10.1.0.1 counter drop"));
        assert!(!rules_of(1).contains("drop"));
    }

    #[test]
    fn packets_to_the_clients_are_dropped_where_they_leave() {
        let cuts = both(&[1], &[CLIENTS]);
        let rules = rules(&cuts, 1, |other| Ipv4Addr::new(10, 1, 0, other));
        assert!(rules.contains("ip saddr 10.1.0.254 counter drop"));
        assert!(rules.contains("ip daddr 10.1.0.254 counter drop"));
    }

    #[test]
    fn counters_of_all_rules_are_summed() {
        let listed = "ip saddr 10.1.0.1 counter packets 12 bytes 800 drop\n\
                      ip saddr 10.1.0.2 numgen random mod 100 < 9 counter packets 3 bytes 1 drop";
        assert_eq!(counted(listed), 15);
        assert_eq!(counted("table inet quorate {}"), 0);
    }
}
