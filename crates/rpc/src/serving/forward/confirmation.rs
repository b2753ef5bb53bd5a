//! A follower's word that it has not left the leader's term (`docs/adr/0037-a-follower-confirms-its-leader.md`).

use http::{Extensions, HeaderMap, HeaderValue};

use crate::protocol::headers;
use crate::serving::call_origin::is_forwarded;

/// A member's term, read after a client's request had arrived there. It is valid only for that request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Confirmation {
    /// The member that received the request.
    pub member: u64,
    /// The highest term that it had stored. No leader has term 0, which earlier releases send.
    pub term: u64,
}

impl Confirmation {
    /// The confirmation of the replica that has forwarded a request, if it sent one.
    pub fn of_request(extensions: &Extensions, headers: &HeaderMap) -> Option<Self> {
        let value = headers.get(headers::FORWARDED)?.to_str().ok()?;
        let (member, term) = value.split_once('/')?;
        let (member, term) = (member.parse().ok()?, term.parse().ok()?);
        is_forwarded(extensions, headers).then_some(Self { member, term })
    }

    /// The value of [`headers::FORWARDED`]. Every release overwrites that header, so a client cannot pass one on.
    pub(super) fn to_header(confirmation: Option<Self>) -> HeaderValue {
        let text = confirmation.map(|Self { member, term }| format!("{member}/{term}"));
        let value = text.and_then(|text| HeaderValue::try_from(text).ok());
        value.unwrap_or(HeaderValue::from_static("1"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::connection_handle::ConnectionHandle;
    use crate::transport::tls::Caller;

    fn received(value: HeaderValue, is_peer: bool) -> Option<Confirmation> {
        let (mut extensions, mut headers) = (Extensions::new(), HeaderMap::new());
        extensions.insert(Caller {
            address: None,
            name: String::new(),
            is_peer,
            was_asked: true,
            line: ConnectionHandle::default(),
        });
        headers.insert(headers::FORWARDED, value);
        Confirmation::of_request(&extensions, &headers)
    }

    #[test]
    fn only_a_replica_can_confirm_the_leader() {
        let sent = Some(Confirmation { member: 2, term: 7 });
        assert_eq!(received(Confirmation::to_header(sent), true), sent);
        assert_eq!(received(Confirmation::to_header(sent), false), None);
        for other in ["1", "", "/", "2/", "2/7/1", "-2/7"] {
            assert_eq!(received(HeaderValue::from_static(other), true), None);
        }
    }
}
