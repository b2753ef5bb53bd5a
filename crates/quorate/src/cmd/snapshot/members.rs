//! The members of a restored cluster: from `--initial-cluster`, or from a replica's settings.

use quorate_backup::InitialMember;
use quorate_server::config::Config;

use crate::error::CliError;

/// `NAME=PEER=CLIENT`, or etcd's `NAME=URL`.
pub(super) fn parse(text: &str) -> Result<InitialMember, String> {
    let (name, peer, client) = match text.trim().split('=').collect::<Vec<_>>()[..] {
        [name, peer, client] => (name, peer, client),
        // Without the scheme it could be `PEER=CLIENT`, as for `quorate init`.
        [name, url] if url.contains("://") => (name, url, ""),
        _ => {
            return Err("expected NAME=PEER=CLIENT, such as a=10.0.0.1:13334=10.0.0.1:13333, or NAME=URL, such as \
                        a=http://10.0.0.1:2380"
                .to_owned());
        }
    };
    if name.is_empty() {
        return Err("the name is empty".to_owned());
    }
    let address = |url: &str| {
        let address = url.strip_prefix("http://").or(url.strip_prefix("https://"));
        address.unwrap_or(url).to_owned()
    };
    Ok(InitialMember {
        name: name.to_owned(),
        peer_addr: address(peer),
        client_addr: address(client),
    })
}

/// All members, and the name of the one to restore.
pub(super) fn resolve(
    given: &[InitialMember],
    name: Option<&str>,
    config: &Config,
) -> Result<(Vec<InitialMember>, String), CliError> {
    let of_address = |address: &String| InitialMember {
        name: address.clone(),
        peer_addr: address.clone(),
        client_addr: String::new(),
    };
    let members = match (given, &config.initial_cluster.members[..]) {
        ([], []) => {
            return Err(CliError::usage(
                "specify the new cluster's members with --initial-cluster, or pass settings that list them",
            ));
        }
        ([], addresses) => addresses.iter().map(of_address).collect(),
        _ => given.to_vec(),
    };
    let is_own = |it: &&InitialMember| it.peer_addr == config.peer_addr() || it.name == config.name;
    let own = name
        .or_else(|| Some(&members.iter().find(is_own)?.name))
        .map(str::to_owned);
    let own =
        own.ok_or_else(|| CliError::usage("specify with --name which of the members to restore"))?;
    Ok((members, own))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_member_is_a_name_and_two_addresses_or_a_url() {
        assert_eq!(parse("a=h:1=h:2").unwrap().client_addr, "h:2");
        assert_eq!(parse("a=https://h:1").unwrap().peer_addr, "h:1");
        for text in ["a=h:1", "=h:1=h:2", "h:1=h:2", "a=b=c=d", ""] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
