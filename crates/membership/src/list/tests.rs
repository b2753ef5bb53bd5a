#![allow(clippy::unwrap_used)]

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::*;

#[test]
fn any_mix_of_spellings_and_separators_gives_the_same_addresses() {
    let spellings = [
        "H",
        "H:13334",
        "http://H",
        "https://H:13334/",
        "H:13334=H:13333",
        "a=H:13334=H:13333",
        "a=https://H:13334",
        "http://H:13334=http://H:13333",
    ];
    let separators = [",", ", ", " ", "\n", "\r\n", ",\n  ", "\t", ",,"];
    for seed in 0..2000 {
        let mut rng = StdRng::seed_from_u64(seed);
        let hosts = &["host1", "10.0.0.2", "[::3]", "q-4.peers"][..rng.random_range(1..=4)];
        let mut text = String::new();
        for host in hosts {
            text += &spellings.choose(&mut rng).unwrap().replace('H', host);
            text += separators.choose(&mut rng).unwrap();
        }
        let expected = hosts
            .iter()
            .map(|it| (format!("{it}:13334"), format!("{it}:13333")));
        assert_eq!(addresses(&text), Ok(expected.collect()), "{text:?}");
    }
}

#[test]
fn names_and_sockets_are_kept() {
    let names = parse("m1=http://h:2380, m2 = h:1 = h:2, h")
        .unwrap()
        .into_iter()
        .map(|it| it.name);
    assert_eq!(Vec::from_iter(names), ["m1", "m2", "h:13334"]);
    assert_eq!(addresses("h:2380").unwrap()[0].1, "h:2379");
    assert_eq!(addresses("unix://a=unix://b").unwrap()[0].1, "unix://b");
    assert_eq!(parse("m=unix://a").unwrap()[0].name, "m");
}

#[test]
fn a_list_that_can_never_work_is_rejected() {
    for text in [
        "",
        " , ",
        "=",
        "a,a",
        "a:1=a:1",
        "a:1=b",
        "a=b:2",
        "=a:1=a:2",
        "a=b=c=d",
        "a:13333",
        "a:2379",
        "a:x",
        "a:70000",
        "0.0.0.0,b",
        "a:2,a:3",
        "a;b",
    ] {
        assert!(addresses(text).is_err(), "{text:?}");
    }
}

#[test]
fn arbitrary_text_gives_valid_addresses_or_an_error() {
    let pieces = [
        "a", "1", ":", "=", ",", " ", "[", "]", "/", "é", "http://", "unix://", "0",
    ];
    for seed in 0..20_000 {
        let mut rng = StdRng::seed_from_u64(seed);
        let text = String::from_iter((0..seed % 12).map(|_| *pieces.choose(&mut rng).unwrap()));
        for (peer, client) in addresses(&text).unwrap_or_default() {
            assert!(
                check_address(&peer).is_ok() && check_address(&client).is_ok(),
                "{text:?}"
            );
        }
    }
}
