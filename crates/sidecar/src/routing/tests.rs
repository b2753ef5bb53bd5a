use super::*;

/// Replicas at the hosts 1, 2, …; the first three are the endpoints.
struct World {
    routing: Routing,
    /// A host that is missing here is silent.
    hosts: BTreeMap<u8, ReplicaStatus>,
    has_dns: bool,
}

fn names(hosts: &[u8]) -> Vec<String> {
    hosts.iter().map(|host| format!("host:{host}")).collect()
}

fn target(host: u8) -> Target {
    Target {
        port: Port::Etcd,
        socket: ([127, 0, 0, 1], host.into()).into(),
    }
}

fn member(host: u8) -> ReplicaStatus {
    ReplicaStatus {
        cluster_id: "own".into(),
        node_id: host.into(),
        is_serving: true,
        is_etcd_port: true,
        is_leader: host == 2,
        etcd_addresses: names(&[1, 2, 3]),
        ..Default::default()
    }
}

fn foreign(host: u8) -> ReplicaStatus {
    ReplicaStatus {
        cluster_id: "other".into(),
        etcd_addresses: names(&[host]),
        ..member(host)
    }
}

impl World {
    fn new() -> Self {
        Self {
            routing: Routing::new(&names(&[1, 2, 3]), None, Duration::from_millis(800)),
            hosts: [1, 2, 3].map(|host| (host, member(host))).into(),
            has_dns: true,
        }
    }

    fn settled() -> Self {
        let mut world = Self::new();
        assert!(world.run(3).is_empty());
        world
    }

    /// Returns the hosts whose connections were reset.
    fn run(&mut self, ticks: u32) -> Vec<u16> {
        let mut reset = Vec::new();
        for _ in 0..ticks {
            for name in self.routing.discover().0 {
                let socket = name
                    .address
                    .replace("host", "127.0.0.1")
                    .parse()
                    .ok()
                    .filter(|_| self.has_dns);
                self.routing
                    .note_lookup(&name, socket.map(|it| vec![it]).ok_or_else(String::new));
            }
            for (host, status) in &self.hosts {
                self.routing.note_probe(target(*host), Ok(status.clone()));
            }
            for event in self.routing.tick() {
                if let Event::Down(target, _) = event {
                    reset.push(target.socket.port());
                }
            }
        }
        reset
    }

    fn candidates(&self) -> Vec<u16> {
        self.routing
            .candidates(Port::Etcd)
            .iter()
            .map(|it| it.socket.port())
            .collect()
    }
}

#[test]
fn a_silent_leader_is_reset_once_and_clients_wait_for_its_successor() {
    let mut world = World::settled();
    assert_eq!(world.candidates(), [2, 1, 3]);
    world.hosts.remove(&2);
    assert!(world.run(6).is_empty());
    assert_eq!(world.run(1), [2]);
    assert!(world.candidates().is_empty());
    world.hosts.entry(3).and_modify(|it| it.is_leader = true);
    world.run(1);
    assert_eq!(world.candidates(), [3, 1]);
    assert!(world.run(1000).is_empty());
}

#[test]
fn followers_take_the_clients_when_only_the_sidecar_has_lost_the_leader() {
    let mut world = World::settled();
    world.hosts.remove(&2);
    world.run(ELECTION_TICKS);
    assert_eq!(world.candidates(), [1, 3]);
}

#[test]
fn responses_to_clients_count_as_health_checks() {
    let mut world = World::settled();
    world.hosts.remove(&2);
    for _ in 0..10 {
        world.routing.note_traffic(target(2));
        assert!(world.run(5).is_empty());
    }
}

#[test]
fn a_short_silence_of_all_resets_nothing_and_a_long_one_ends_without_dns() {
    let mut world = World::settled();
    world.has_dns = false;
    for (ticks, reset) in [(30, vec![]), (100, vec![1, 2, 3])] {
        let hosts = std::mem::take(&mut world.hosts);
        assert_eq!(world.run(ticks), reset);
        assert!(world.routing.problem().is_some());
        world.hosts = hosts;
        assert!(world.run(1).is_empty());
        assert_eq!(world.candidates(), [2, 1, 3]);
    }
}

#[test]
fn a_replica_that_does_not_serve_is_reset_only_when_another_one_does() {
    let mut world = World::settled();
    world
        .hosts
        .values_mut()
        .for_each(|it| it.is_serving = false);
    assert!(world.run(100).is_empty());
    assert!(world.candidates().is_empty());
    world.hosts.insert(2, member(2));
    assert!(world.run(3).is_empty());
    world.hosts.insert(3, member(3));
    assert_eq!(world.run(5), [1]);
}

#[test]
fn members_are_added_and_removed() {
    let mut world = World::settled();
    world.hosts.insert(4, member(4));
    world
        .hosts
        .values_mut()
        .for_each(|it| it.etcd_addresses = names(&[1, 2, 3, 4]));
    world.run(3);
    assert_eq!(world.candidates(), [2, 1, 3, 4]);
    world.hosts = World::new().hosts;
    world.routing.note_probe(target(4), Err("closed".into()));
    assert_eq!(world.run(10), [4]);
    assert_eq!(world.routing.discover().1, [1, 2, 3].map(target));
}

#[test]
fn another_cluster_gets_no_client_at_the_start_or_later() {
    let mut world = World::new();
    world.hosts = [(1, foreign(1))].into();
    world.run(100);
    assert!(world.candidates().is_empty());
    world.hosts.extend([2, 3].map(|host| (host, member(host))));
    world.run(1);
    assert_eq!(world.candidates(), [2, 3]);
    assert!(world.routing.accepts(target(2), &member(2)));
    assert!(!world.routing.accepts(target(2), &foreign(2)));
    assert!(!world.routing.accepts(target(2), &member(3)));
    world.hosts.extend([2, 3].map(|host| (host, foreign(host))));
    assert_eq!(world.run(100), [2, 3]);
    assert!(world.candidates().is_empty());
}

#[test]
fn one_endpoint_is_enough_if_it_lists_the_others() {
    let mut world = World::new();
    world.hosts = [(1, member(1))].into();
    world.run(SETTLE_TICKS);
    assert!(world.candidates().is_empty());
    world.run(2);
    assert_eq!(world.candidates(), [1]);
}
