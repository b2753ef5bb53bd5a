#![allow(clippy::unwrap_used)]

use std::time::Duration;

use std::io::Write;

use proptest::prelude::*;
use proptest::test_runner::{Config as Cases, RngSeed};
use quorate_meta::plan::property::PROPERTIES;
use quorate_rpc::proto::milvus::common::KeyValuePair;

use super::kind::{Kind, Time};
use super::*;

fn from_yaml(yaml: &str) -> Result<Loaded, ConfigError> {
    with(yaml, &[], &[])
}

/// Reads `yaml` as a configuration file, and returns the settings and all errors.
fn read_yaml(yaml: &str) -> (Loaded, Vec<ConfigError>) {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(yaml.as_bytes()).unwrap();
    let nothing: [(&str, &str); 0] = [];
    read(Some(file.path()), nothing, &[])
}

/// Loads settings from a file, variables and `--set`.
fn with(
    yaml: &str,
    variables: &[(&str, &str)],
    flags: &[(&str, &str)],
) -> Result<Loaded, ConfigError> {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(yaml.as_bytes()).unwrap();
    let flags: Vec<Override> = flags
        .iter()
        .map(|(key, value)| Override {
            flag: "--set",
            key: (*key).to_owned(),
            value: (*value).to_owned(),
        })
        .collect();
    let variables = [("QUORATE_DATADIR", "/d")].iter().chain(variables).copied();
    load(Some(file.path()), variables, &flags)
}

#[test]
fn flags_override_variables_override_the_file() {
    let yaml = "quorate:\n  raft:\n    heartbeat: 60ms\n    electionMin: 300ms\ndataCoord:\n  segment:\n    maxRows: 5\n";
    let variables = [
        ("QUORATE_RAFT_HEARTBEAT", "70"),
        ("QUORATE_DATACOORD_SEGMENT_MAXROWS", "6"),
        ("QUORATE_OBJECTSTORE_SECRETKEY", "hunter2"),
        ("QUORATE_S3_REGION", "eu"),
        ("QUORATE_OBJECT_STORE", "s3://b/p"),
    ];
    let loaded = with(yaml, &variables, &[("dataCoord.segment.maxRows", "7")]).unwrap();
    assert_eq!(loaded.warnings(), Vec::<String>::new());
    let config = &loaded.config;
    assert_eq!(config.raft.election_min, Duration::from_millis(300));
    assert_eq!(config.raft.heartbeat, Duration::from_millis(70));
    assert_eq!(config.policy.plan.segment.rows_max, 7);
    assert_eq!(config.object_store.url, "s3://b/p");
    let shown = |key: &str| {
        let setting = loaded
            .settings()
            .find(|setting| setting.key == key)
            .unwrap();
        let origin = setting.origin.to_string();
        (setting.value, origin.rsplit('/').next().unwrap().to_owned())
    };
    for (key, value, origin) in [
        ("quorate.raft.heartbeat", "70", "QUORATE_RAFT_HEARTBEAT"),
        ("dataCoord.segment.maxRows", "7", "--set"),
        ("quorate.raft.electionMax", "400ms", "default"),
        (
            "quorate.objectStore.secretKey",
            "(not shown)",
            "QUORATE_OBJECTSTORE_SECRETKEY",
        ),
        ("quorate.objectStore.region", "eu", "QUORATE_S3_REGION"),
        (
            "quorate.objectStore.url",
            "s3://b/p",
            "QUORATE_OBJECT_STORE",
        ),
    ] {
        assert_eq!(shown(key), (value.to_owned(), origin.to_owned()));
    }
    let (value, origin) = shown("quorate.raft.electionMin");
    assert!(
        value == "300ms" && origin.ends_with(":4"),
        "{value} {origin}"
    );
}

#[test]
fn variables_without_effect_are_named_and_those_of_kubernetes_are_not() {
    let loaded = with(
        "",
        &[
            ("QUORATE_RAFT_HEARTBEET", "5ms"),
            ("QUORATE_DATACOORD_BROKERTIMEOUT", "5000"),
            ("QUORATE_RAFT_ELECTIONMIN", ""),
            ("QUORATE_DATACOORD_PORT", "tcp://10.0.0.7:13333"),
            ("QUORATE_DATACOORD_SERVICE_HOST", "10.0.0.7"),
            ("QUORATE_DATACOORD_SERVICE_PORT", "13333"),
            ("QUORATE_DATACOORD_SERVICE_PORT_GRPC", "13333"),
            ("QUORATE_DATACOORD_PORT_13333_TCP", "tcp://10.0.0.7:13333"),
            ("QUORATE_DATACOORD_PORT_13333_TCP_PROTO", "tcp"),
            ("QUORATE_DATACOORD_PORT_13333_TCP_PORT", "13333"),
            ("QUORATE_DATACOORD_PORT_13333_TCP_ADDR", "10.0.0.7"),
            ("QUORATE_PORT", "tcp://10.0.0.7:13333"),
            ("UNRELATED", "x"),
        ],
        &[],
    )
    .unwrap();
    assert_eq!(loaded.unused.len(), 2, "{:?}", loaded.unused);
    let [warning] = &loaded.warnings()[..] else {
        panic!("{:?}", loaded.warnings());
    };
    assert!(
        warning
            .contains("did you mean QUORATE_RAFT_HEARTBEAT (interval of the leader's heartbeats)?")
            && warning.contains("QUORATE_DATACOORD_BROKERTIMEOUT"),
        "{warning}"
    );
    assert_eq!(loaded.config.raft, RaftConfig::default());
    let port = with("", &[("QUORATE_DATACOORD_PORT", "14000")], &[]).unwrap();
    assert_eq!(port.config.listen_client.port(), 14000);
}

#[test]
#[cfg(unix)]
fn a_variable_that_is_not_utf8_matters_only_where_it_is_a_setting() {
    use std::ffi::OsString;
    use std::os::unix::ffi::OsStringExt;

    let garbled = || OsString::from_vec(b"/d\xe9".to_vec());
    let (_, problems) = read(None, [("LS_COLORS".into(), garbled())], &[]);
    assert!(problems.is_empty(), "{problems:?}");
    let (_, problems) = read(None, [("QUORATE_DATADIR".into(), garbled())], &[]);
    let problem = problems[0].to_string();
    assert!(problem.contains("QUORATE_DATADIR"), "{problem}");
}

#[test]
fn an_address_that_nobody_can_connect_to_is_doubted() {
    let yaml = "quorate:\n  advertise:\n    peer: 0.0.0.0:13334\n";
    let warnings = from_yaml(yaml).unwrap().warnings();
    assert!(
        warnings[0].contains("quorate.advertise.peer"),
        "{warnings:?}"
    );
}

#[test]
fn an_unknown_key_is_refused_with_the_nearest_name() {
    let error = from_yaml("quorate:\n  raft:\n    heartbeet: 50ms\n").unwrap_err();
    assert!(
        error
            .to_string()
            .contains("did you mean quorate.raft.heartbeat?"),
        "{error}"
    );
    let error = from_yaml("dataCoord:\n  segment:\n    maxrow: 3\n").unwrap_err();
    assert!(
        error.to_string().contains("dataCoord.segment.maxRows"),
        "{error}"
    );
}

#[test]
fn a_bad_unit_names_the_key() {
    let error = from_yaml("quorate:\n  raft:\n    heartbeat: 5 parsecs\n").unwrap_err();
    let text = error.to_string();
    assert!(
        text.contains("quorate.raft.heartbeat") && text.contains("parsecs"),
        "{text}"
    );
    assert!(from_yaml("dataCoord:\n  segment:\n    sealProportion: much\n").is_err());
    assert!(from_yaml("quorate:\n  listen:\n    client: nowhere\n").is_err());
}

#[test]
fn what_has_no_effect_is_named_in_one_line() {
    let yaml = "etcd:\n  endpoints: [x]\n  rootPath: y\ndataCoord:\n  gc:\n    lob:\n      enabled: true\n";
    let loaded = from_yaml(yaml).unwrap();
    let warnings = loaded.warnings();
    assert!(
        warnings[0].contains("section etcd")
            && warnings[0].contains("etcd.rootPath (only in Milvus")
            && warnings[0].contains("dataCoord.gc.lob.enabled (only in Milvus: collect unused"),
        "{warnings:?}"
    );
    assert_eq!((loaded.unused.len(), warnings.len()), (3, 1));
    // A file with all of Milvus's keys.
    let yaml: String = milvus_keys()
        .map(|(key, _)| format!("{key}: 1\n"))
        .collect();
    let warnings = from_yaml(&yaml).unwrap().warnings();
    let unnamed = format!("and {} more", milvus_keys().count() - 8);
    let line = warnings.iter().find(|line| line.contains(&unnamed));
    assert!(line.is_some_and(|line| line.len() < 2000), "{warnings:?}");
    // A Milvus key on the command line is an error, because it cannot be left over from a `milvus.yaml`.
    let error = with("", &[], &[("dataCoord.brokerTimeout", "5")]).unwrap_err();
    assert!(
        error.to_string().contains("has no effect in Quorate"),
        "{error}"
    );
}

#[test]
fn segment_size_reads_bytes_and_megabytes() {
    for (text, bytes) in [
        ("536870912", 512 << 20),
        ("1024", 1024 << 20),
        ("64MB", 64 << 20),
        ("512KB", 512 << 10),
    ] {
        let loaded = from_yaml(&format!("dataCoord:\n  segment:\n    maxSize: {text}\n")).unwrap();
        assert_eq!(
            loaded.config.policy.plan.segment.size_bytes_max, bytes,
            "{text}"
        );
    }
}

#[test]
fn settings_that_do_not_fit_together_are_refused() {
    let error = from_yaml("quorate:\n  raft:\n    electionMin: 60ms\n").unwrap_err();
    assert!(matches!(error, ConfigError::Inconsistent(_)));
    let error = from_yaml("quorate.disk.alarmClearsAt: 100MB\n").unwrap_err();
    assert!(error.to_string().contains("readOnlyBelow"), "{error}");
    let nothing: [(&str, &str); 0] = [];
    assert!(load(None, nothing, &[]).is_err(), "a data folder is needed");
}

#[test]
fn the_datacoord_of_a_milvus_needs_its_keys_its_objects_and_an_open_port() {
    let mode = "quorate.milvus.rootPath: by-dev\n";
    let etcd = "quorate.listen.etcd: 127.0.0.1:2379\n";
    let store = "quorate.objectStore.url: s3://a-bucket/files\n";
    let tls = "quorate.client.tls.cert: c.pem\nquorate.client.tls.key: k.pem\n";
    let roles = "quorate.access.enabled: true\n";
    from_yaml(&[mode, etcd, store].concat()).unwrap();
    for (others, needed) in [
        (store.to_owned(), "quorate.listen.etcd"),
        (etcd.to_owned(), "quorate.objectStore.url"),
        (
            [etcd, store, tls].concat(),
            "without TLS and access control",
        ),
        (
            [etcd, store, roles].concat(),
            "without TLS and access control",
        ),
    ] {
        from_yaml(&others).unwrap();
        let error = from_yaml(&[mode, &others].concat()).unwrap_err();
        let error = error.to_string();
        assert!(
            error.contains("quorate.milvus.rootPath requires") && error.contains(needed),
            "{error}"
        );
    }
}

#[test]
fn what_is_out_of_range_for_a_collection_is_so_in_a_file() {
    for property in PROPERTIES {
        let least = *property.range.start();
        if least == 0 {
            continue;
        }
        let name = property.name;
        let below = property.unit.show(least - 1);
        let mut pair = KeyValuePair {
            key: name.to_owned(),
            value: below.clone(),
        };
        let of_collection =
            collection::normalize_properties(std::slice::from_mut(&mut pair)).unwrap_err();
        let (_, problems) = read_yaml(&format!("{name}: {below}\n"));
        let [problem] = &problems[..] else {
            panic!("{name}: {below}: {problems:?}");
        };
        assert!(
            problem
                .to_string()
                .ends_with(&format!(":1: {of_collection}")),
            "{problem}"
        );
    }
}

#[test]
fn a_replica_starts_with_a_value_out_of_range_and_goes_by_the_default() {
    let loaded = from_yaml(
        "dataCoord.segment.maxBinlogFileNumber: 0\ndataCoord.gc.removeConcurrent: 2000\n\
         dataCoord.segment.maxRows: 7\n",
    )
    .unwrap();
    let policy = &loaded.config.policy;
    assert_eq!(policy.plan.seal, LeaderPolicy::default().plan.seal);
    assert_eq!(policy.gc, LeaderPolicy::default().gc);
    assert_eq!(policy.plan.segment.rows_max, 7);
    let warnings = loaded.warnings();
    assert!(
        warnings[0].contains("maxBinlogFileNumber: 0 is not between 1 and")
            && warnings[1].contains("removeConcurrent: 2000 is not between 1 and 1024"),
        "{warnings:?}"
    );
    for wrong in [
        "dataCoord.segment.maxRows: 99999999999",
        "dataCoord.gc.interval: 0",
        "dataCoord.gc.interval: -1",
        "dataCoord.compaction.timeout: 99999999999999999999",
        "quorate.disk.reserve: 8MB",
        "quorate.calls.memory: 64MB",
        "quorate.etcd.requestBytesMax: 9MB",
        "quorate.etcd.transactionOperationsMax: 0",
    ] {
        let loaded = from_yaml(wrong).unwrap();
        let expected = from_yaml("").unwrap().config;
        assert_eq!(loaded.config, expected, "{wrong}");
        let warnings = loaded.warnings();
        assert!(warnings[0].contains(" is not between "), "{warnings:?}");
    }
    let rows = "dataCoord.segment.maxRows";
    let loaded = with(&format!("{rows}: 7\n"), &[], &[(rows, "0")]).unwrap();
    assert_eq!(loaded.config.policy.plan.segment.rows_max, 7);
    let warning = &loaded.warnings()[0];
    assert!(warning.contains("; using 7 until"), "{warning}");
    // No earlier release accepted a value of the wrong type or an out-of-range proportion.
    assert!(from_yaml("dataCoord.segment.maxBinlogFileNumber: none\n").is_err());
    assert!(from_yaml("dataCoord.segment.sealProportion: 1.5\n").is_err());
}

#[test]
fn a_broken_file_is_named() {
    let error = from_yaml("quorate: [unclosed").unwrap_err();
    assert!(matches!(error, ConfigError::Malformed { .. }), "{error}");
}

proptest! {
    #![proptest_config(Cases { failure_persistence: None, rng_seed: RngSeed::Fixed(4), ..Cases::default() })]

    /// The grammar of docs/config.md: a number, spaces or none, and a unit.
    #[test]
    fn durations_and_sizes_read_as_documented(
        whole in 0_u64..1_000_000,
        fraction in proptest::option::of(0_u64..1000),
        gap in " {0,2}",
        unit in 0_usize..5,
        size_unit in 0_usize..8,
    ) {
        let (name, factor) = [("ms", 1.0), ("s", 1e3), ("m", 6e4), ("h", 3.6e6), ("", 1e3)][unit];
        let number = match fraction {
            Some(fraction) => format!("{whole}.{fraction:03}"),
            None => whole.to_string(),
        };
        let ms = (whole as f64 + fraction.unwrap_or(0) as f64 / 1000.0) * factor;
        let read = parse::duration(&format!(" {number}{gap}{name} "), parse::S);
        let read = read.unwrap().unwrap().as_secs_f64() * 1000.0;
        prop_assert!((read - ms).abs() <= ms * 1e-9, "{number}{name}: {read} for {ms}");
        let is_taken = Kind::<Duration>::read(&Time(parse::S), &format!("{number}{name}")).is_ok();
        prop_assert_eq!(is_taken, (1.0..1e12).contains(&ms));
        let (name, shift) = [
            ("", 0), ("B", 0), ("KB", 10), ("KiB", 10), ("MB", 20), ("MiB", 20), ("GB", 30), ("GiB", 30),
        ][size_unit];
        let read = parse::bytes(&format!(" {whole}{gap}{name} "));
        prop_assert_eq!(read, Ok(Some(whole << shift)));
    }

    /// Arbitrary input is either parsed or rejected.
    #[test]
    fn no_value_and_no_file_panics(text in any::<String>(), bytes in any::<Vec<u8>>()) {
        for key in KEYS.iter() {
            let _ = key.read(&mut Config::default(), &text);
        }
        let _ = yaml::entries(&bytes);
        let _ = yaml::entries(text.as_bytes());
    }
}

#[test]
fn numbers_read_as_people_write_them() {
    for text in ["1000000", "1_000_000", "1e6", "1000000.0"] {
        assert_eq!(parse::number(text), Ok(Some(1_000_000)), "{text}");
    }
    for text in ["-1", "1e99", "99999999999999999999"] {
        assert_eq!(parse::number(text), Ok(None), "{text}");
    }
    for text in ["1.5", "", "NaN", "inf"] {
        assert!(parse::number(text).is_err(), "{text}");
    }
    for (text, ms) in [
        (".5s", 500),
        ("1.s", 1000),
        ("1h 30m", 5_400_000),
        ("2 min", 120_000),
    ] {
        assert_eq!(
            parse::duration(text, parse::S),
            Ok(Some(Duration::from_millis(ms))),
            "{text}"
        );
    }
    for text in ["184467440737095516155", "-1"] {
        assert_eq!(parse::bytes(text), Ok(None), "{text}");
    }
    for text in ["5 bananas", "", "-"] {
        assert!(parse::bytes(text).is_err(), "{text}");
    }
    assert_eq!(parse::duration("-1s", parse::S), Ok(None));
    for text in ["10M", "", "s", "1h30", "5 parsecs", "-"] {
        assert!(parse::duration(text, parse::S).is_err(), "{text}");
    }
}

/// Parsing the displayed default gives the actual default. Text in parentheses means that the key is unset.
#[test]
fn every_default_that_is_shown_is_the_one_in_force() {
    for key in KEYS.iter() {
        let default = key.default_text();
        let is_nothing = default.starts_with('(');
        let text = if is_nothing { "" } else { default.as_str() };
        let mut config = Config::default();
        match key.read(&mut config, text) {
            Ok(()) => assert_eq!(config, Config::default(), "{}", key.name),
            Err(problem) => assert!(is_nothing, "{}: {problem}", key.name),
        }
    }
}

#[test]
fn a_key_names_one_setting_and_a_changed_value_is_seen_in_its_own_field() {
    /// For every key, at least one of these values is valid and differs from the default.
    const VALUES: &[&str] = &[
        "false",
        "true",
        "7",
        "8",
        "0.7",
        "7s",
        "1.7",
        "7MB",
        "700MB",
        "127.0.0.1:7",
        "ops=operator",
        "a/b",
        "a/=7MB",
        "http://127.0.0.1:7",
        "TLS1.2",
        "TLS1.3",
    ];
    let running = Config::default();
    for key in KEYS.iter() {
        let same_name = KEYS.iter().filter(|other| other.name == key.name);
        assert_eq!(same_name.count(), 1, "{}", key.name);
        let changed = VALUES.iter().find_map(|value| {
            let mut config = Config::default();
            let is_taken = key.read(&mut config, value).is_ok();
            (is_taken && config != running).then_some(config)
        });
        let Some(changed) = changed else {
            panic!("none of VALUES changes {}", key.name);
        };
        assert!(!key.is_same(&running, &changed), "{}", key.name);
        let expected = match key.needs_restart() {
            true => &running,
            false => &changed,
        };
        assert_eq!(running.with(&changed), *expected, "{}", key.name);
    }
}

/// Asserts that the document at `path` contains these tables. `UPDATE_DOCS=1` regenerates them first.
fn assert_documented(path: &str, tables: &[(&str, Vec<String>)]) {
    let written = std::fs::read_to_string(path).unwrap();
    let text = tables.iter().fold(written, |text, (heading, rows)| {
        with_rows(&text, heading, rows.iter().cloned())
    });
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(path, &text).unwrap();
    }
    let written = std::fs::read_to_string(path).unwrap();
    assert_eq!(written, text, "{path}: run this test with UPDATE_DOCS=1");
}

/// The tables of `docs/config.md` are generated from `KEYS`; `UPDATE_DOCS=1` regenerates them.
#[test]
fn the_documentation_has_every_key() {
    let row = |key: &Key| {
        let (name, default, values) = (key.name, key.default_text(), key.values());
        let counts = match key.takes_effect {
            TakesEffect::Immediately => "immediately",
            TakesEffect::AfterRestart => "after a restart",
        };
        let (variable, meaning) = (variable(name), key.meaning);
        format!("| `{name}` | {default} | {values} | {counts} | `{variable}` | {meaning} |\n")
    };
    let is_own = |key: &&Key| PROPERTIES.iter().any(|own| own.name == key.name);
    let keys: Vec<String> = KEYS.iter().filter(|key| !is_own(key)).map(row).collect();
    let own = PROPERTIES.iter().map(|own| {
        let (name, meaning) = (own.name, own.meaning);
        match KEYS.iter().find(|key| key.name == name) {
            Some(key) => {
                let (default, values) = (key.default_text(), key.values());
                let variable = variable(name);
                format!("| `{name}` | {default} | {values} | `{variable}` | {meaning} |\n")
            }
            None => {
                let values = kind::describe(own.unit, &own.range);
                format!("| `{name}` | (none) | {values} | per collection only | {meaning} |\n")
            }
        }
    });
    let tables = [
        (
            "| Key | Default | Values | Takes effect | Variable | Description |\n",
            keys,
        ),
        (
            "| Key | Default | Values | Variable | Description |\n",
            own.collect(),
        ),
    ];
    assert_documented("../../docs/config.md", &tables);
}

#[test]
fn the_data_nodes_of_a_milvus_only_merge_and_rewrite() {
    let mut config = Config::default();
    config.policy.plan.compact.sort = true;
    config.policy.plan.cluster.enabled = true;
    let kinds = |config: &Config| {
        let policy = config.coordinator().policy;
        let plan = &policy.plan;
        let others = [plan.compact.sort, plan.cluster.enabled];
        (policy.compaction.enabled, others)
    };
    assert_eq!(kinds(&config), (true, [true; 2]));
    config.milvus.root_path = "by-dev".into();
    assert_eq!(kinds(&config), (true, [false; 2]));
}

#[test]
fn the_documentation_has_every_key_that_only_milvus_has() {
    let rows = milvus_keys().map(|(key, meaning)| format!("| `{key}` | {meaning} |\n"));
    let tables = [("| Key | Purpose in Milvus |\n", rows.collect())];
    assert_documented("../../docs/milvus-settings.md", &tables);
}

/// Returns `text` with the rows of the table below `heading` replaced by `rows`.
pub(crate) fn with_rows(text: &str, heading: &str, rows: impl Iterator<Item = String>) -> String {
    let (before, after) = text.split_once(heading).expect("the heading of the table");
    let is_row = |line: &&str| line.starts_with('|');
    let mut lines = after.split_inclusive('\n');
    let ruler = lines.next().unwrap_or_default();
    let rest: String = lines.skip_while(is_row).collect();
    [before, heading, ruler, &rows.collect::<String>(), &rest].concat()
}

fn read_text(text: &str) -> (Loaded, Vec<ConfigError>) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    read(Some(file.path()), Vec::<(String, String)>::new(), &[])
}

const WITH_MILVUS: &str = "quorate: {milvus: {rootPath: by-dev}, listen: {etcd: '127.0.0.1:2379'}, objectStore: {url: /files}}\n";

#[test]
fn with_milvus_the_defaults_are_those_of_milvus_unless_they_are_set() {
    let values = |text: &str| {
        let (loaded, problems) = read_text(text);
        assert_eq!(problems, []);
        let shown = loaded
            .settings()
            .find(|it| it.key == "dataCoord.segment.sealProportion");
        let policy = loaded.config.coordinator().policy;
        let scan = policy.compaction.scan_interval.as_secs();
        (
            shown.unwrap().value,
            policy.plan.segment.seal_permille,
            scan,
            policy.plan.compact.needs_index,
        )
    };
    assert_eq!(
        values("dataCoord: {compaction: {indexBasedCompaction: true}}"),
        ("0.9".into(), 900, 600, false)
    );
    assert_eq!(values(WITH_MILVUS), ("0.23".into(), 230, 60, true));
    let set = "dataCoord: {segment: {sealProportion: 0.9}, compaction: {global: {interval: 600}}}";
    assert_eq!(
        values(&format!("{WITH_MILVUS}{set}")),
        ("0.9".into(), 900, 600, true)
    );

    let (loaded, _) = read_text(WITH_MILVUS);
    for (key, value) in super::milvus::DEFAULTS {
        assert!(
            loaded
                .settings()
                .any(|it| it.key == key && it.value == value),
            "{key}"
        );
    }
}

#[test]
fn settings_of_milvus_are_honored_or_named() {
    let text = "common: {entityExpiration: 5}\nminio: {address: a, useIAM: maybe}\ndataNode: {timetick: {byRPC: false}}\n";
    let (loaded, problems) = read_text(text);
    assert_eq!(loaded.config.milvus.entity_expiration, Some(5));
    assert!(
        problems.len() == 1 && problems[0].is_tolerated(),
        "{problems:?}"
    );
    assert!(loaded.unused.iter().any(|it| it.name == "minio.address"));
    let doubts = loaded.risky_settings();
    assert!(
        doubts[0].contains("dataNode.timetick.byRPC must be true"),
        "{doubts:?}"
    );
    let (loaded, _) =
        read_text("common: {entityExpiration: -1}\ndataNode: {timetick: {byRPC: true}}\n");
    assert_eq!(
        (
            loaded.config.milvus.entity_expiration,
            loaded.risky_settings()
        ),
        (None, vec![])
    );
}

#[test]
fn the_documentation_has_the_defaults_with_milvus() {
    let rows = super::milvus::DEFAULTS.map(|(name, value)| {
        let usual = KEYS
            .iter()
            .find(|key| key.name == name)
            .unwrap()
            .default_text();
        format!("| `{name}` | {value} | {usual} |\n")
    });
    let tables = [(
        "| Key | Default with Milvus | Standalone default |\n",
        rows.into(),
    )];
    assert_documented("../../docs/milvus-settings.md", &tables);
}

#[test]
fn snapshots_that_outlive_their_files_get_a_warning() {
    let doubts = |keep: u32| {
        let text = format!(
            "quorate: {{objectStore: {{url: /files}}, snapshot: {{schedule: 6h, target: /backup, keep: {keep}}}}}"
        );
        read_text(&text).0.risky_settings()
    };
    assert!(doubts(28)[0].contains("dataCoord.gc.dropTolerance"));
    assert_eq!(doubts(4), [""; 0]);
}
