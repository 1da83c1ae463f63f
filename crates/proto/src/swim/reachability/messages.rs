//! The request for an observation, the report of an unreachable member, and the warning of a silent site.
//!
//! Each is a message of HashiCorp's Serf with one more key, which its nodes ignore. They relay the request as
//! an indirect ping, and drop the report and the warning as nacks that belong to no probe.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use crate::swim::config::Config;
use crate::swim::member::Member;
use crate::swim::message::{Verdict, encode, local_source};
use crate::wire::msgpack::Reader;
use crate::wire::swim::{Kind, Source};
use crate::wire::value::messages;

messages! {
    /// An [`IndirectPing`](crate::wire::swim::IndirectPing) whose receiver also dials the target.
    struct ObservationRequest<'a> {
        seq: u32 = SeqNo,
        target: Cow<'a, [u8]> = Target,
        port: u16 = Port,
        node: &'a [u8] = Node,
        nack: bool = Nack,
        source: Source<'a> = SourceAddr(addr) | SourcePort(port) | SourceNode(node),
        observe: bool = Observe,
    }

    /// A [`Nack`](crate::wire::swim::Nack) with the sequence number 0.
    struct Report<'a> {
        seq: u32 = SeqNo,
        verdict: Option<Verdict<'a>> = Unreachable,
    }

    /// Like a [`Report`]. Its receiver tests the site.
    #[derive(Copy)]
    pub(crate) struct SiteWarning<'a> {
        seq: u32 = SeqNo,
        pub(crate) site: &'a [u8] = SilentSite,
        /// How many more nodes may pass the warning on.
        pub(crate) hops: u8 = Hops,
    }
}

pub(super) fn encode_request(config: &Config, target: &Member, seq: u32) -> Vec<u8> {
    let request = ObservationRequest {
        seq,
        target: target.addr.host.as_bytes().into(),
        port: target.addr.port,
        node: target.name.as_bytes(),
        nack: true,
        source: local_source(config),
        observe: true,
    };
    encode(Kind::IndirectPing, &request)
}

/// Whether the body of an indirect ping requests an observation.
pub(crate) fn requests_observation(body: &[u8]) -> bool {
    ObservationRequest::read(&mut Reader::new(body)).is_ok_and(|request| request.observe)
}

pub(crate) fn encode_report(verdict: Verdict<'_>) -> Vec<u8> {
    encode(Kind::Nack, &Report { seq: 0, verdict: Some(verdict) })
}

/// The verdict in the body of a nack, if the nack is a report.
pub(crate) fn read_report(body: &[u8]) -> Option<Verdict<'_>> {
    Report::read(&mut Reader::new(body)).ok()?.verdict
}

pub(crate) fn encode_warning(site: &[u8], hops: u8) -> Vec<u8> {
    encode(Kind::Nack, &SiteWarning { seq: 0, site, hops })
}

/// The warning in the body of a nack, if the nack is one.
pub(crate) fn read_warning(body: &[u8]) -> Option<SiteWarning<'_>> {
    SiteWarning::read(&mut Reader::new(body)).ok().filter(|warning| !warning.site.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::fixtures::{env, slot, view};
    use crate::wire::swim::{IndirectPing, Nack};

    #[test]
    fn request_is_a_valid_indirect_ping() {
        let mut env = env();
        let view = view(&mut env, 2);

        let request = encode_request(env.config(), &view.members()[slot(&view, 1)], 7);
        let ping = IndirectPing::read(&mut Reader::new(&request[1..])).unwrap();

        assert_eq!((ping.seq, ping.node, ping.nack, ping.source.node), (7, &b"n1"[..], true, &b"n0"[..]));
        assert!(requests_observation(&request[1..]));
        assert!(!requests_observation(&encode(Kind::IndirectPing, &ping)[1..]));
    }

    #[test]
    fn warning_is_a_valid_nack_and_no_report() {
        let warning = encode_warning(b"fra", 3);

        assert_eq!(Nack::read(&mut Reader::new(&warning[1..])), Ok(Nack { seq: 0 }));
        assert_eq!(read_report(&warning[1..]), None);
        assert_eq!(read_warning(&warning[1..]).map(|it| (it.site, it.hops)), Some((&b"fra"[..], 3)));
    }

    #[test]
    fn report_is_a_valid_nack() {
        let verdict = Verdict { incarnation: 3, node: b"n1", from: b"n2", evidence: 1 };

        let report = encode_report(verdict);

        assert_eq!(Nack::read(&mut Reader::new(&report[1..])), Ok(Nack { seq: 0 }));
        assert_eq!(read_report(&report[1..]), Some(verdict));
        assert_eq!(read_report(&encode(Kind::Nack, &Nack { seq: 5 })[1..]), None);
    }
}
