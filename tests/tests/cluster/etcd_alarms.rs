//! Full quotas: etcd's alarm NOSPACE, and Quorate's alarms, events and findings.

use quorate_rpc::proto::etcd as api;
use quorate_tests::cluster::{Cluster, Options, curl, until};
use tonic::{Code, Status};

use api::alarm_request::AlarmAction;

use crate::etcd_user::{User, create_writer, is_denied, start, told};

const NO_SPACE: (Code, &str) = (
    Code::ResourceExhausted,
    "etcdserver: mvcc: database space exceeded",
);

/// Lists, activates or disarms NOSPACE. Returns the members of the alarms in the response.
async fn alarm(user: &User, action: AlarmAction, member_id: u64) -> Result<Vec<u64>, Status> {
    let request = api::AlarmRequest {
        action: action.into(),
        member_id,
        alarm: api::AlarmType::Nospace.into(),
    };
    let alarms = user
        .maintenance()
        .alarm(user.by(request))
        .await?
        .into_inner()
        .alarms;
    Ok(alarms.into_iter().map(|alarm| alarm.member_id).collect())
}

async fn listed(user: &User) -> Vec<u64> {
    alarm(user, AlarmAction::Get, 0).await.unwrap()
}

/// Waits until `status`, `events` and `doctor` report one of Quorate's alarms.
async fn is_reported(cluster: &Cluster, name: &str) {
    let finding = format!("alarm-{name}");
    for (command, text) in [("status", name), ("events", name), ("doctor", &finding)] {
        until(&format!("{command} shows {text}"), async || {
            let output = cluster.cli(&[command, "-o", "json"]).await;
            String::from_utf8_lossy(&output.stdout)
                .contains(text)
                .then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn a_full_quota_is_an_alarm_on_every_replica_until_keys_are_deleted() {
    let options = Options::new(3, 0).set("quorate.etcd.quotas", "*=100000, small/=1000");
    let (mut cluster, _) = start(options, false).await;
    let leader = cluster.leader().await;
    let users = [0, 1, 2].map(|step| User::new(&cluster, (leader + step) % 3, ""));
    let user = &users[1];
    until("the quota is in effect", async || {
        (user.status().await.db_size_quota == 100_000).then_some(())
    })
    .await;
    user.put_bytes("large", 95_000).await.unwrap();
    is_reported(&cluster, "quota-low").await;

    // The quota of a prefix is not etcd's, so it raises only Quorate's alarm.
    let error = user.put_bytes("small/a", 2000).await.unwrap_err();
    assert!(
        error.message().contains("would exceed its quota"),
        "{error}"
    );
    is_reported(&cluster, "quota-full").await;
    assert!(listed(user).await.is_empty());

    assert_eq!(
        told(&user.put_bytes("more", 10_000).await.unwrap_err()),
        NO_SPACE
    );
    let member = u64::try_from(leader).unwrap() + 1;
    for user in &users {
        assert_eq!(listed(user).await, [member]);
        assert_eq!(
            user.status().await.errors,
            [format!("memberID:{member} alarm:NOSPACE ")]
        );
    }
    let address = cluster.ports(leader).etcd();
    let (code, health) = curl(address, "GET /health", "").await;
    assert_eq!(
        (code, health["reason"].as_str()),
        (503, Some("ALARM NOSPACE"))
    );
    assert_eq!(
        curl(address, "GET /health?exclude=NOSPACE", "").await.0,
        200
    );
    assert_eq!(
        alarm(user, AlarmAction::Deactivate, member).await.unwrap(),
        [member]
    );
    assert!(listed(&users[2]).await.is_empty());
    assert_eq!(
        told(&user.put_bytes("more", 10_000).await.unwrap_err()),
        NO_SPACE
    );

    // The next leader keeps the alarm. It has rejected no write, so it clears the alarm as soon as there is room.
    cluster.kill_replica(leader).await;
    until("a write that fits succeeds", async || {
        user.put("fits", 0).await.ok()
    })
    .await;
    assert_eq!(listed(user).await, [member]);
    assert_eq!(user.delete("large", "").await.unwrap(), 1);
    until("NOSPACE clears", async || {
        listed(&users[2]).await.is_empty().then_some(())
    })
    .await;
    user.put_bytes("more", 10_000).await.unwrap();
    until("Quorate's alarms clear", async || {
        let alarms = cluster.status(cluster.leader().await).await?.alarms;
        (!alarms.concat().contains("quota-")).then_some(())
    })
    .await;
}

#[tokio::test]
async fn an_alarm_that_an_operator_activates_rejects_puts_until_it_is_disarmed() {
    let (mut cluster, token) = start(Options::new(1, 0), true).await;
    let operator = User::new(&cluster, 0, &token);
    let writer = User::new(&cluster, 0, &create_writer(&cluster, &token, "app").await);
    writer.put("a", 0).await.unwrap();
    is_denied(
        alarm(&writer, AlarmAction::Activate, 1).await,
        "a writer's activation",
    );
    assert_eq!(
        alarm(&operator, AlarmAction::Activate, 1).await.unwrap(),
        [1]
    );

    cluster.kill_replica(0).await;
    cluster.start_replica(0);
    assert_eq!(
        until("deletes are accepted", async || writer
            .delete("a", "")
            .await
            .ok())
        .await,
        1
    );
    for error in [writer.put("a", 0).await.err(), writer.grant(7).await.err()] {
        assert_eq!(error.as_ref().map(told), Some(NO_SPACE));
    }
    is_denied(
        alarm(&writer, AlarmAction::Deactivate, 1).await,
        "a writer's disarm",
    );
    assert_eq!(listed(&writer).await, [1]);
    assert_eq!(
        alarm(&operator, AlarmAction::Deactivate, 1).await.unwrap(),
        [1]
    );
    writer.put("a", 0).await.unwrap();
}
