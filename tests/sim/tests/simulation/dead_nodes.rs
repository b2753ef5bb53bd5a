//! The leader must distinguish a dead data node from one whose port refuses only the leader.

use std::time::Duration;

use quorate_sim::script;
use quorate_sim::workload::create;
use quorate_sim::world::Place;

use crate::orders::User;

// Rule 5.7
#[test]
fn a_node_that_refuses_the_leader_keeps_its_channel_and_a_dead_one_loses_it_in_a_second() {
    let found = script(1, 3, |cluster| async move {
        let (user, world) = (User::new(cluster.clone()), &cluster.world);
        let collection = create(&user.session, "docs", 1).await;
        let owner = async || {
            let channel = user.channels(collection.id).await.remove(0);
            (channel.state == "Watched").then_some((channel.node_address, channel.assignment_epoch))
        };
        let first = user.until("the channel is watched", &owner).await.unwrap();
        let mut nodes = cluster.data_nodes.iter();
        let node = nodes.find(|node| node.address == first.0).unwrap();
        let leader = Place::Replica(cluster.leader().unwrap());
        let place = Place::DataNode(node.number);

        // All times are simulated. This one exceeds the lease.
        world.refuse(leader, place);
        tokio::time::sleep(Duration::from_secs(6)).await;
        assert_eq!(owner().await.as_ref(), Some(&first));

        // The leader has seen it run behind the refusing port, so a pause within its lease is harmless too.
        world.pause(place, tokio::time::Instant::now() + Duration::from_secs(2));
        tokio::time::sleep(Duration::from_secs(3)).await;
        world.accept(leader, place);
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(owner().await.as_ref(), Some(&first));

        node.kill();
        tokio::time::sleep(Duration::from_secs(1)).await;
        let channel = user.channels(collection.id).await.remove(0);
        assert_ne!(channel.node_address, first.0);
        user.until("another node watches it", &owner).await;
    });
    assert_eq!(found, Ok(Vec::new()));
}
