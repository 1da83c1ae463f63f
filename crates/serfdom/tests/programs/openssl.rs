//! The manual's commands for certificates.

use std::process::Command;

use serfdom::transport::{Credentials, PeerVerificationError};
use serfdom_testing::{Directory, skip};

#[test]
fn openssl_commands_in_documentation_create_valid_credentials() {
    if !Command::new("openssl").arg("version").output().is_ok_and(|o| o.status.success()) {
        return skip("openssl is not installed");
    }
    let page = include_str!("../../src/manual/transports.md");
    let scripts = page.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    let script = scripts.collect::<String>();
    let directory = Directory::new();
    let shell = Command::new("sh").args(["-ec", &script]).current_dir(directory.path()).output().unwrap();
    assert!(shell.status.success(), "{}", String::from_utf8_lossy(&shell.stderr));
    let path = |name: &str| directory.path().join(name);
    let credentials = Credentials::from_files(path("web-1.pem"), path("web-1.key"), path("ca.pem")).unwrap();
    assert!(credentials.carries("web-1") && !credentials.carries("web-2"));
    let list = std::fs::read(path("revoked.pem")).unwrap();
    let error = credentials.with_revocations(list).unwrap_err();
    let source = std::error::Error::source(&error).unwrap();
    assert!(source.is::<PeerVerificationError>() && source.to_string().contains("Revoked"), "{error}");
}
