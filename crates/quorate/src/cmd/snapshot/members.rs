//! The members of a restored cluster: from `--initial-cluster`, or from a replica's settings.

use quorate_backup::InitialMember;
use quorate_membership::list;
use quorate_server::config::Config;

use crate::error::CliError;

/// All members, and the name of the one to restore. `is_own_directory`: the settings are those of that replica.
pub(super) fn resolve(
    given: &[String],
    name: Option<&str>,
    config: &Config,
    is_own_directory: bool,
) -> Result<(Vec<InitialMember>, String), CliError> {
    let text = match given {
        [] => config.initial_cluster.members.join(","),
        given => given.join(","),
    };
    let listed = list::parse(&text).map_err(CliError::usage)?.into_iter();
    let members = Vec::from_iter(listed.map(|it| InitialMember {
        name: it.name,
        peer_addr: it.peer,
        client_addr: it.client.unwrap_or_default(),
    }));
    if members.is_empty() {
        return Err(CliError::usage(
            "specify the new cluster's members with --initial-cluster, or pass settings that list them",
        ));
    }
    let at_address = members.iter().find(|it| it.peer_addr == config.peer_addr());
    let own = at_address.or(members.iter().find(|it| it.name == config.name));
    // A member that is listed by its host is named after its peer address.
    let named = name.map(|name| {
        let by_host = list::parse(name).ok().and_then(|mut it| it.pop());
        let by_host = by_host.filter(|host| members.iter().any(|it| it.name == host.peer));
        by_host.map_or_else(|| name.to_owned(), |it| it.peer)
    });
    match (named, own.map(|it| it.name.clone())) {
        (Some(named), Some(own)) if named != own && is_own_directory => Err(CliError::usage(
            format!("--name is {named}, but the settings are those of {own}; omit --name"),
        )),
        (Some(name), _) | (None, Some(name)) => Ok((members, name)),
        (None, None) => Err(CliError::usage(
            "specify with --name which of the members to restore",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_must_agree_with_the_settings_of_the_directory() {
        let config = Config {
            advertise_peer: "h2:13334".to_owned(),
            ..Config::default()
        };
        let own = |name, is_own| {
            resolve(&["h1, h2".to_owned()], name, &config, is_own)
                .ok()
                .map(|it| it.1)
        };
        assert_eq!(own(None, true).as_deref(), Some("h2:13334"));
        assert_eq!(own(Some("h2"), true).as_deref(), Some("h2:13334"));
        assert_eq!(own(Some("h1"), true), None);
        assert_eq!(own(Some("h1"), false).as_deref(), Some("h1:13334"));
    }
}
