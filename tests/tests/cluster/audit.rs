//! What the audit trail says about an operator's commands.

use quorate_tests::cluster::until;

use crate::backup::filled;

#[tokio::test]
async fn commands_that_change_something_are_recorded_with_author_names_and_outcome() {
    let cluster = filled(1).await;
    let snapshot = format!("snapshot save {}", cluster.folder().join("one").display());
    let id = &cluster.json(&["collections", "show", "docs"]).await["id"];
    let docs = format!("collection docs ({id})");
    for (command, what) in [
        (
            "partitions create p --collection docs",
            format!("CreatePartition p of {docs}"),
        ),
        (
            "index create --collection docs --field embedding --name v",
            format!("CreateIndex index v of {docs}"),
        ),
        (
            "index drop v --collection docs",
            format!("DropIndex index v of {docs}"),
        ),
        (
            "index restore v --collection docs",
            "RestoreIndex index v (".to_owned(),
        ),
        ("flush --collection docs", format!("Flush {docs}")),
        (
            "compact --collection docs",
            format!("ManualCompaction {docs}"),
        ),
        (&snapshot, "SaveSnapshot".to_owned()),
    ] {
        let output = cluster.cli(&command.split(' ').collect::<Vec<_>>()).await;
        // This cluster has compaction disabled.
        let is_rejected = command.starts_with("compact");
        assert_eq!(output.status.success(), !is_rejected, "{output:?}");
        let action = until("the outcome is recorded", async || {
            let trail = cluster.json(&["audit"]).await;
            let method = what.split(' ').next();
            let mut actions = trail.as_array().unwrap().iter();
            let action =
                actions.rfind(|it| it["what"].as_str().unwrap().split(' ').next() == method);
            Some(action.unwrap().clone())
                .filter(|it| it["outcome"].as_str().is_some_and(|it| !it.is_empty()))
        })
        .await;
        assert!(
            action["what"].as_str().unwrap().starts_with(&what),
            "{action}"
        );
        match is_rejected {
            true => assert!(
                action["outcome"]
                    .as_str()
                    .unwrap()
                    .contains("compaction is disabled"),
                "{action}"
            ),
            false => assert_eq!(action["outcome"], "done"),
        }
        assert!(
            action["who"].as_str().unwrap().starts_with("127."),
            "{action}"
        );
    }
}
