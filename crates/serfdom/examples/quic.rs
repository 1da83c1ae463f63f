//! A cluster in which all traffic is encrypted: a certificate authority, a certificate per node, and two
//! nodes over QUIC.
//!
//! `cargo run -p serfdom --features quic --example quic`

use std::error::Error;
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use serfdom::transport::{Credentials, Quic};
use serfdom::{Config, Serf};

/// The certificate authority of the cluster. Its private key must not be stored on the nodes.
struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: String,
}

impl Authority {
    fn new() -> Result<Self, rcgen::Error> {
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.distinguished_name.push(DnType::CommonName, "our cluster");
        let certificate = params.self_signed(&key)?.pem();
        Ok(Self { issuer: Issuer::new(params, key), certificate })
    }

    /// Creates the credentials of a node. Names are bound, so peers check that the certificate carries the
    /// node's name.
    fn node(&self, name: &str) -> Result<Credentials, Box<dyn Error>> {
        let key = KeyPair::generate()?;
        let certificate = CertificateParams::new([name.to_owned()])?.signed_by(&key, &self.issuer)?;
        let credentials = Credentials::from_pem(certificate.pem(), key.serialize_pem(), &self.certificate)?;
        Ok(credentials.bind_names(true))
    }
}

async fn start(name: &str, authority: &Authority) -> Result<Serf, Box<dyn Error>> {
    let transport = Arc::new(Quic::new(&authority.node(name)?));
    let config = Config { bind: "127.0.0.1:0".parse()?, transport, ..Config::local(name) };
    Ok(Serf::start(config).await?.0)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let authority = Authority::new()?;
    let one = start("one", &authority).await?;
    let two = start("two", &authority).await?;
    two.join([format!("one/{}", one.local_addr())]).await?;
    let members = two.members();
    println!("{} members", members.len());
    for member in members.iter() {
        println!("{} at {}", member.name, member.addr);
    }

    // A node of another cluster, and a node whose certificate carries another name than expected. Both are
    // rejected.
    let stranger = start("stranger", &Authority::new()?).await?;
    for (node, address) in
        [(&stranger, one.local_addr().to_string()), (&one, format!("three/{}", two.local_addr()))]
    {
        let Err(serfdom::Error::NotJoined(failures)) = node.join([address]).await else {
            return Err("it was let in".into());
        };
        if let [serfdom::JoinFailure::Contact { reason, .. }] = &failures.0[..] {
            println!("{} is rejected: {reason}", node.name());
        }
    }

    two.leave().await?;
    Ok(())
}
