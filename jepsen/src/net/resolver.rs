//! The DNS server of a run. It serves the replicas' names, and stops responding on demand.

use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result};
use tokio::net::UdpSocket;
use tokio::task::JoinSet;

use super::address::ip;
use super::namespace::RESOLV_CONF;
use super::{Network, prefix};

/// The last octet of its address. It differs from the clients', so that cuts do not affect it.
const OCTET: u8 = 253;
const PORT: u16 = 53;
/// Sizes and codes of RFC 1035.
const MESSAGE_BYTES_MAX: usize = 512;
const HEADER_BYTES: usize = 12;
const TYPE_A: [u8; 2] = [0, 1];
const NAME_ERROR: u8 = 3;

/// The DNS name of a host.
pub fn host_name(host: u8) -> String {
    format!("host-{host}.quorate.test")
}

#[derive(Debug, Default)]
struct Zone {
    addresses: BTreeMap<String, Ipv4Addr>,
    /// Queries ignored during the current outage; none while it responds.
    ignored: Option<u64>,
}

/// A running server, which stops when this is dropped.
#[derive(Debug)]
pub struct Resolver {
    zone: Arc<Mutex<Zone>>,
    _task: JoinSet<()>,
}

impl Resolver {
    /// Starts to serve the names of a network's hosts, as the resolver of all processes of this run.
    ///
    /// # Errors
    /// The run is not in its own namespaces.
    pub async fn start(network: &Network) -> Result<Self> {
        let own = network.address(OCTET);
        let bridge = format!("{}br", prefix(network.net));
        ip(&["addr", "add", &format!("{own}/24"), "dev", &bridge])?;
        let socket = UdpSocket::bind((own, PORT)).await;
        let socket = socket.context("cannot open the resolver's port")?;
        fs::write(RESOLV_CONF, format!("nameserver {own}\n"))
            .with_context(|| format!("cannot write {RESOLV_CONF}"))?;
        let hosts = (1..=network.hosts).map(|host| (host_name(host), network.address(host)));
        let zone = Arc::new(Mutex::new(Zone {
            addresses: hosts.collect(),
            ignored: None,
        }));
        let mut task = JoinSet::new();
        task.spawn(serve(socket, zone.clone()));
        Ok(Self { zone, _task: task })
    }

    /// Makes a host's name resolve to this address.
    pub fn set(&self, host: u8, address: Ipv4Addr) {
        lock(&self.zone).addresses.insert(host_name(host), address);
    }

    /// Ignores all queries from now on.
    pub fn suspend(&self) {
        lock(&self.zone).ignored = Some(0);
    }

    /// Responds again. Returns how many queries it ignored.
    pub fn resume(&self) -> u64 {
        lock(&self.zone).ignored.take().unwrap_or(0)
    }
}

fn lock(zone: &Mutex<Zone>) -> MutexGuard<'_, Zone> {
    zone.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn serve(socket: UdpSocket, zone: Arc<Mutex<Zone>>) {
    let mut query = [0; MESSAGE_BYTES_MAX];
    while let Ok((length, client)) = socket.recv_from(&mut query).await {
        let response = lock(&zone).respond(&query[..length]);
        if let Some(response) = response {
            // The client repeats its query if this is lost.
            let _ = socket.send_to(&response, client).await;
        }
    }
}

impl Zone {
    /// The response to a query; none during an outage, or if the query is malformed.
    fn respond(&mut self, query: &[u8]) -> Option<Vec<u8>> {
        if let Some(ignored) = &mut self.ignored {
            *ignored += 1;
            return None;
        }
        let (mut labels, mut at) = (Vec::new(), HEADER_BYTES);
        while let length @ 1.. = usize::from(*query.get(at)?) {
            labels.push(String::from_utf8_lossy(query.get(at + 1..=at + length)?));
            at += 1 + length;
        }
        // The name's final zero is followed by the type and the class.
        let question = query.get(HEADER_BYTES..at + 5)?;
        let known = self.addresses.get(&labels.join(".").to_lowercase());
        let address = known.filter(|_| query[at + 1..at + 3] == TYPE_A);
        let code = if known.is_some() { 0 } else { NAME_ERROR };

        let mut response = query[..2].to_vec();
        // Flags of an authoritative response, then the counts of questions, answers and other records.
        response.extend([
            0x85,
            0x80 | code,
            0,
            1,
            0,
            u8::from(address.is_some()),
            0,
            0,
            0,
            0,
        ]);
        response.extend(question);
        if let Some(address) = address {
            // A pointer to the question's name, type A, class IN, a TTL of 0, and four bytes of data.
            response.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
            response.extend(address.octets());
        }
        Some(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUERY: &[u8] = b"id\x01\0\0\x01\0\0\0\0\0\0\x06host-1\x07quorate\x04test\0\0\x01\0\x01";

    fn zone(host: u8) -> Zone {
        Zone {
            addresses: [(host_name(host), Ipv4Addr::new(10, 100, 0, host))].into(),
            ignored: None,
        }
    }

    #[test]
    fn only_a_known_name_has_an_address() {
        let known = zone(1).respond(QUERY).expect("a response");
        assert!(known.starts_with(b"id") && known.ends_with(&[10, 100, 0, 1]));
        let unknown = zone(2).respond(QUERY).expect("a response");
        assert_eq!((unknown[3] & 0xf, unknown.len()), (NAME_ERROR, QUERY.len()));
    }

    #[test]
    fn a_truncated_query_gets_no_response() {
        for length in 0..QUERY.len() {
            assert_eq!(zone(1).respond(&QUERY[..length]), None);
        }
    }
}
