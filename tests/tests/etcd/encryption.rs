//! Backups are private: encrypted with a key file, and readable only by their owner.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use quorate_tests::cluster::{Cluster, Options, run, until};

use super::client::{keys, put};
use super::target::{Target, alarm, backed_up, failure, no_alarm, offline, restart, says, status};

const KEY_FILE: &str = "quorate.snapshot.encryptionKeyFile";

async fn new_key(target: &Target, name: &str) -> String {
    let path = target.0.path().join(name).display().to_string();
    offline(&["snapshot", "keygen", &path]).await;
    path
}

fn is_encrypted(file: &PathBuf) -> bool {
    let content = std::fs::read(file).unwrap();
    content.starts_with(b"age-encryption.org/v1")
}

fn mode(path: &Path) -> u32 {
    std::fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[tokio::test]
async fn files_are_encrypted_and_private_and_a_wrong_key_is_a_clear_error() {
    let target = Target::new();
    std::fs::remove_dir(target.path()).unwrap();
    let (key, other) = (new_key(&target, "key").await, new_key(&target, "b").await);
    let cluster = Cluster::start(target.options(1).set(KEY_FILE, &key)).await;
    backed_up(&cluster).await;
    put(&cluster, "k", "1").await;
    backed_up(&cluster).await;
    assert_eq!(status(&cluster).await["backup"]["encrypted"], true);
    let saved = target.0.path().join("saved.snapshot");
    let save = ["snapshot", "save", saved.to_str().unwrap()];
    // Without --endpoints, the settings name the cluster.
    let address = format!("quorate.listen.client={}", cluster.ports(0).client);
    let plain = run(&[&save[..], &["--set", &address]].concat(), &[]).await;
    says(
        &String::from_utf8_lossy(&plain.stdout),
        &["is not encrypted"],
    );
    says(
        &String::from_utf8_lossy(&plain.stderr),
        &["warning", "--encryption-key-file"],
    );
    let save = [&save[..], &["--encryption-key-file", &key]].concat();
    assert_eq!(cluster.json(&save).await["encrypted"], true);
    assert_eq!(mode(&cluster.replica_folder(0)), 0o700);
    drop(cluster);
    for file in [target.files("snapshot"), target.files("piece")].concat() {
        assert!(is_encrypted(&file), "{file:?}");
        assert_eq!((mode(&file), mode(file.parent().unwrap())), (0o600, 0o700));
    }
    assert!(is_encrypted(&saved));
    assert_eq!((mode(&saved), mode(Path::new(&key))), (0o600, 0o600));

    says(&target.error(&[]).await, &["is encrypted", "--encryption"]);
    let wrong = target.error(&["--encryption-key-file", &other]).await;
    says(&wrong, &["a key that is not in the key file"]);
    let with_key = ["--encryption-key-file", &key];
    let restored = target.restored(Options::new(1, 0), &with_key).await;
    assert_eq!(keys(&restored, "k").await, ["k"]);
    says(&failure(&["snapshot", "keygen", &key]).await, &["exists"]);
}

#[tokio::test]
async fn encryption_is_enabled_and_its_key_rotated_in_a_running_cluster() {
    let target = Target::new();
    let (key, next) = (new_key(&target, "key").await, new_key(&target, "b").await);
    let mut cluster = Cluster::start(target.options(1)).await;
    put(&cluster, "k1", "1").await;
    backed_up(&cluster).await;
    let error = target.error(&["--encryption-key-file", &key]).await;
    says(&error, &["is not encrypted", "--allow-unencrypted"]);

    // Each new key gets a snapshot, so that it alone restores the latest state.
    let restorable_with = async |cluster: &Cluster, key: &str| {
        let verify = [
            "snapshot",
            "verify",
            &target.url(),
            "--encryption-key-file",
            key,
        ];
        until("the key restores the latest state", async || {
            cluster.cli(&verify).await.status.success().then_some(())
        })
        .await;
    };
    cluster.set(KEY_FILE, &key);
    restart(&mut cluster, 0).await;
    put(&cluster, "k2", "1").await;
    restorable_with(&cluster, &key).await;

    let [old, new] = [&key, &next].map(|path| std::fs::read_to_string(path).unwrap());
    std::fs::write(&key, &new).unwrap();
    says(&alarm(&cluster, "backup-target").await, &["lacks the key"]);
    std::fs::write(&key, new + &old).unwrap();
    put(&cluster, "k3", "1").await;
    restorable_with(&cluster, &next).await;
    backed_up(&cluster).await;
    no_alarm(&cluster).await;
    let with_key = ["--drill", "--encryption-key-file", &next];
    let restored = target.restored(Options::new(1, 0), &with_key).await;
    assert_eq!(keys(&restored, "k").await, ["k1", "k2", "k3"]);
}
