//! Invalid certificates must be rejected before a node starts.

use serfdom::transport::{Credentials, CredentialsError, PeerVerificationError};
use serfdom_testing::Directory;

use super::certificates::{Authority, Certificate, self_signed};

fn load(certificate: &Certificate, authority: &Authority) -> Result<Credentials, CredentialsError> {
    Credentials::from_pem(&certificate.chain, &certificate.key, &authority.pem)
}

/// Checks that the credentials are rejected for this reason.
#[track_caller]
fn rejected(result: Result<Credentials, CredentialsError>, reason: &str) {
    let error = result.unwrap_err();
    let source = std::error::Error::source(&error).unwrap();
    assert!(source.is::<PeerVerificationError>() && source.to_string().contains(reason), "{error}");
}

#[test]
fn certificate_that_peers_would_reject_is_rejected_on_load() {
    let (ours, theirs) = (Authority::new(), Authority::new());
    load(&ours.sign("a", |_| {}), &ours).unwrap();
    rejected(load(&theirs.sign("a", |_| {}), &ours), "not signed by the certificate authority of this node");
    rejected(load(&self_signed("a"), &ours), "not signed by the certificate authority of this node");
    rejected(load(&ours.expired("a"), &ours), "certificate expired");
    let tomorrow = ours.sign("a", |params| params.not_before = rcgen::date_time_ymd(4000, 1, 1));
    rejected(load(&tomorrow, &ours), "certificate not valid yet");
    // A node presents the same certificate as client and as server, so it must allow both.
    for missing in [0, 1] {
        let half = ours.sign("a", |params| drop(params.extended_key_usages.remove(missing)));
        rejected(load(&half, &ours), "extended key usage");
    }
    load(&ours.sign("a", |params| params.extended_key_usages.clear()), &ours).unwrap();
}

#[test]
fn unreadable_file_is_named_in_the_error() {
    let authority = Authority::new();
    let good = authority.sign("a", |_| {});
    let directory = Directory::new();
    let path = |name: &str| directory.path().join(name);
    for (name, text) in [
        ("a.pem", &good.chain),
        ("a.key", &good.key),
        ("ca.pem", &authority.pem),
        ("other.key", &authority.sign("b", |_| {}).key),
        ("empty", &String::new()),
        ("cut.pem", &good.chain[..100].to_owned()),
        ("locked.key", &good.key.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY")),
    ] {
        std::fs::write(path(name), text).unwrap();
    }
    let load = |certificate: &str, key: &str, authority: &str| {
        Credentials::from_files(path(certificate), path(key), path(authority))
    };
    load("a.pem", "a.key", "ca.pem").unwrap();

    for ((certificate, key, authority), culprit, words) in [
        (("none", "a.key", "ca.pem"), "none", "no such file"),
        (("empty", "a.key", "ca.pem"), "empty", "expected a certificate"),
        (("cut.pem", "a.key", "ca.pem"), "cut.pem", "in PEM: "),
        (("a.pem", "empty", "ca.pem"), "empty", "expected a private key"),
        (("a.pem", "locked.key", "ca.pem"), "locked.key", "without a passphrase"),
        (("a.pem", "a.pem", "ca.pem"), "a.pem", "expected a private key"),
        (("a.pem", "other.key", "ca.pem"), "other.key", "KeyMismatch"),
        (("a.pem", "a.key", "empty"), "empty", "expected a certificate"),
        (("a.pem", "a.key", "a.pem"), "a.pem", "not signed by the certificate authority"),
    ] {
        let error = serfdom::text::with_causes(&load(certificate, key, authority).unwrap_err());
        assert!(error.contains(&path(culprit).display().to_string()) && error.contains(words), "{error}");
    }
}

#[test]
fn revocation_list_that_cannot_be_used_is_refused() {
    let (ours, theirs) = (Authority::new(), Authority::new());
    let own = load(&ours.sign("a", |params| params.serial_number = Some(7.into())), &ours).unwrap();
    own.clone().with_revocations(ours.revoke(&[8])).unwrap();
    rejected(own.clone().with_revocations(ours.revoke(&[7, 8])), "Revoked");
    // The serial number is the same, but the list is from another authority.
    own.clone().with_revocations(theirs.revoke(&[7])).unwrap();
    for (list, words) in
        [("", "expected a revocation list"), ("-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n", "")]
    {
        let error = serfdom::text::with_causes(&own.clone().with_revocations(list).unwrap_err());
        assert!(error.starts_with("cannot use the revocation list: ") && error.contains(words), "{error}");
    }
}

#[test]
fn carries_reports_names_in_the_certificate() {
    let authority = Authority::new();
    let web = authority.node("web-1.example.com");
    assert!(web.carries("web-1.example.com") && web.carries("WEB-1.example.com"));
    assert!(!web.carries("web-1") && !web.carries("web-2.example.com"));
    assert!(authority.node("*.example.com").carries("web-1.example.com"));
    assert!(authority.node("10.0.0.7").carries("10.0.0.7"));
    // These names cannot be in a certificate.
    for name in ["web 1", "web/1", "1", "web-", "ü", ""] {
        assert!(!web.carries(name), "{name}");
    }
}

#[test]
fn certificate_carries_a_name_that_is_a_hexadecimal_number() {
    let authority = Authority::new();
    for name in ["0x1f", "peer.0xff"] {
        let node = authority.node(name);
        assert!(node.carries(name) && node.carries(&name.to_uppercase()), "{name}");
        assert!(!node.carries("0x20") && !authority.node("web").carries(name), "{name}");
    }
    assert!(!authority.node("*.example.com").carries("*.example.com"));
}

#[test]
fn pem_is_read_as_editors_and_variables_store_it() {
    let authority = Authority::new();
    let good = authority.sign("a", |_| {});
    let forms: [fn(&str) -> Vec<u8>; 4] = [
        |pem| format!("\u{feff}{}", pem.replace('\n', "\r\n")).into(),
        |pem| format!("\u{feff}{pem}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |pem| format!("  {}", pem.replace('\n', "\u{a0}\n  ")).into(),
        |pem| format!("\"{}\"", pem.replace('\n', "\\n")).into(),
    ];
    for form in forms {
        let credentials = Credentials::from_pem(form(&good.chain), form(&good.key), form(&authority.pem));
        assert!(credentials.unwrap().carries("a"));
    }
}
