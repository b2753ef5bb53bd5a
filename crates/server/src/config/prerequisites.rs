//! Finds missing prerequisites that would prevent a replica from starting.

use quorate_backup::Encryption;

use super::tls::PortSecurity;
use crate::config::Config;

/// What would keep a replica from starting here, although nothing is wrong with its settings: no data directory is set,
/// TLS between replicas is not set up, a certificate can't be read, credentials or the backup's key are missing. A file
/// alone often lacks some of it, because variables and flags supply the rest.
///
/// This creates nothing, and contacts no server.
pub fn missing(config: &Config) -> Vec<String> {
    let folder = config.missing_directory().map(str::to_owned);
    let security = PortSecurity::read(config)
        .err()
        .map(|error| error.to_string());
    let store = &config.object_store;
    let objects = match store.url.is_empty() {
        true => None,
        false => store.check_access().err().map(|error| error.to_string()),
    };
    let backup = config.backup();
    let target = backup
        .snapshot
        .interval()
        .and_then(|_| backup.store.check_access().err());
    let keys = Encryption::from_file(backup.snapshot.encryption_key_file.as_deref()).err();
    let (target, keys) = (
        target.map(|it| it.to_string()),
        keys.map(|it| it.to_string()),
    );
    [folder, security, objects, target, keys]
        .into_iter()
        .flatten()
        .collect()
}

#[cfg(test)]
mod tests {
    use quorate_objects::ObjectStoreConfig;
    use quorate_objects::open::Secret;

    use super::*;

    #[test]
    fn all_that_a_replica_lacks_is_named() {
        let mut config = Config {
            object_store: ObjectStoreConfig {
                endpoint: "http://127.0.0.1:9".into(),
                access_key: "key".into(),
                secret_key: Secret::new("hunter2"),
                ..ObjectStoreConfig::from_url("s3://bucket/prefix")
            },
            ..Config::default()
        };
        let lacks = missing(&config);
        for (lack, key) in lacks.iter().zip([
            "quorate.dataDir",
            "quorate.peer.insecure",
            "quorate.objectStore.allowHttp",
        ]) {
            assert!(lack.contains(key), "{lack}");
        }
        assert_eq!(lacks.len(), 3, "{lacks:?}");
        config.data_dir = "/d".into();
        config.peer_insecure = true;
        config.object_store.allow_http = true;
        assert_eq!(missing(&config), [""; 0]);
    }
}
