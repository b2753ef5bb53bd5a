//! Finds missing prerequisites that would prevent a replica from starting.

use quorate_backup::Encryption;

use super::tls::PortSecurity;
use crate::config::Config;

/// Lists what would prevent a replica with valid settings from starting on this machine: an unset data directory, no
/// TLS setup between replicas, an unreadable certificate, missing credentials or a missing backup key. A configuration
/// file alone often lacks some of these, because variables and flags supply them.
///
/// This creates nothing, and contacts no server.
pub fn missing(config: &Config) -> Vec<String> {
    let data_dir = config.missing_directory().map(str::to_owned);
    // Self-signed certificates are generated at startup.
    let is_generated = config.peer_options.self_signed || config.client_options.self_signed;
    let security = PortSecurity::read(config)
        .err()
        .filter(|_| !is_generated)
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
    [data_dir, security, objects, target, keys]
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
