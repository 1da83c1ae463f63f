//! Members with typed names: UUIDs in one cluster, public keys in another.
//!
//! `cargo run -p serfdom --example custom_identity`
//!
//! In messages each name is still an ordinary Serf name, so any other program can display it. Nodes with
//! another kind of name, such as `web-1` in this example, are rejected with the reason.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serfdom::net::Boxed;
use serfdom::runtime::Runtime;
use serfdom::{Config, ConversionError, Event, Identity, Name, Peer, Query, ResolveError, Resolver, Serf};
use uuid::Uuid;

/// A node ID that was assigned at installation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct NodeId(Uuid);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.hyphenated().fmt(f)
    }
}

impl Identity for NodeId {
    fn to_name(&self) -> Name {
        self.to_string().as_str().into()
    }

    fn from_name(name: &Name) -> Result<Self, ConversionError> {
        Uuid::try_parse_ascii(name.as_bytes()).map(Self).map_err(ConversionError::new)
    }
}

/// A public key as node ID. Its 64 hexadecimal digits fit into a name, which has at most 128 characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct PublicKey([u8; 32]);

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl Identity for PublicKey {
    fn to_name(&self) -> Name {
        self.to_string().as_str().into()
    }

    fn from_name(name: &Name) -> Result<Self, ConversionError> {
        let text = str::from_utf8(name.as_bytes()).map_err(ConversionError::new)?;
        if text.len() != 64 || !text.is_ascii() {
            return Err(ConversionError::new("a public key has 64 hexadecimal digits"));
        }
        let mut key = [0; 32];
        for (at, byte) in key.iter_mut().enumerate() {
            *byte = u8::from_str_radix(&text[2 * at..][..2], 16).map_err(ConversionError::new)?;
        }
        Ok(Self(key))
    }
}

/// Finds the address of a key. A real implementation could query a ledger or a distributed hash table.
#[derive(Debug, Clone, Default)]
struct Directory(Arc<Mutex<BTreeMap<PublicKey, SocketAddr>>>);

impl Resolver for Directory {
    fn resolve(&self, text: &str, _: u16, _: &Arc<dyn Runtime>) -> Boxed<Result<Vec<Peer>, ResolveError>> {
        let found = PublicKey::from_name(&text.into())
            .map_err(|reason| ResolveError::lookup(text, reason))
            .and_then(|key| {
                let known = self.0.lock().expect("the lock is not poisoned").get(&key).copied();
                let addr = known.ok_or_else(|| ResolveError::lookup(text, "no node has this key"))?;
                Ok(vec![Peer { addr: addr.into(), name: Some(key.to_name()) }])
            });
        // Slow work, such as network requests, belongs into this future.
        Box::pin(async { found })
    }
}

/// Binds any free port. The quickstart example lists the settings of a real node.
fn config(name: impl Into<Name>) -> Config {
    Config { bind: ([127, 0, 0, 1], 0).into(), ..Config::local(name) }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    numbers().await?;
    keys().await
}

async fn numbers() -> Result<(), Box<dyn Error>> {
    type Node = Serf<NodeId, SocketAddr>;
    let [one, two] = [NodeId(Uuid::new_v4()), NodeId(Uuid::new_v4())];
    let (first, _) = Node::start_typed(config(one.to_name())).await?;
    let (second, mut events) = Node::start_typed(config(two.to_name())).await?;
    second.join([first.local_addr().to_string()]).await?;
    let member = second.member(one).ok_or("we have just joined it")?;
    println!("{} is {}, at port {}", member.name, member.status, member.addr.port());

    first.user_event("hello", one.0.into_bytes(), false).await?;
    while let Some(event) = events.recv().await {
        match event {
            Event::Member(event) => println!("{}: {}", event.kind, event.members[0].name),
            Event::User(event) => {
                println!("{} came", event.name);
                break;
            }
            _ => {}
        }
    }

    let (stranger, _) = Serf::start(config("web-1")).await?;
    match stranger.join([first.local_addr().to_string()]).await {
        Ok(_) => return Err("a name that is no UUID was let in".into()),
        Err(serfdom::Error::NotJoined(failures)) => println!("web-1 is refused: {:?}", failures.0),
        Err(error) => return Err(error.into()),
    }
    println!("rejected claims: {}", first.stats().rejected_by_type);
    Ok(())
}

async fn keys() -> Result<(), Box<dyn Error>> {
    let directory = Directory::default();
    let start = async |key: PublicKey| {
        let config = Config { resolver: Arc::new(directory.clone()), ..config(key.to_name()) };
        let (node, _) = Serf::<PublicKey, SocketAddr>::start_typed(config).await?;
        directory.0.lock().expect("the lock is not poisoned").insert(key, node.local_addr());
        Ok::<_, Box<dyn Error>>(node)
    };
    let (alice, bob) = (PublicKey([0xa1; 32]), PublicKey([0xb0; 32]));
    let (first, second) = (start(alice).await?, start(bob).await?);
    // The node joins by key. The directory returns the address.
    second.join([alice.to_string()]).await?;

    let mut events = first.subscribe();
    let query = Query::new("who are you?").to_nodes([alice.to_name()]).with_timeout(Duration::from_secs(60));
    let mut answers = second.query(query).await?;
    while let Some(event) = events.recv().await {
        if let Event::Query(query) = event {
            println!("asked by {}", query.source);
            query.respond(b"Alice").await?;
            break;
        }
    }
    while let Some(answer) = answers.next().await {
        if let serfdom::QueryReply::Response { from, payload } = answer {
            println!("{from} says {}", String::from_utf8_lossy(&payload));
        }
    }
    for member in second.members().iter() {
        println!("{} is {}", member.name, member.status);
    }
    Ok(())
}
