//! Membership without Serf: a pool whose members share weather reports, in a format of their own.
//!
//! `cargo run -p serfdom --example membership`
//!
//! A program takes part in gossip through its delegate. This one does what most do: `broadcasts` adds reports
//! to packets that are sent anyway, and `local_state` gives new members the complete state.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serfdom::proto::swim::Notification;
use serfdom::proto::swim::{Instant, Origin, Recipient, TransmitQueue, retransmit_limit};
use serfdom::{Delegate, Membership, MembershipConfig};
use tokio::sync::watch;

/// The known weather reports, by city. The format is `version city weather`, and the highest version wins.
#[derive(Clone)]
struct Weather(Arc<Inner>);

struct Inner {
    cities: watch::Sender<BTreeMap<String, (u64, String)>>,
    news: Mutex<TransmitQueue>,
}

impl Weather {
    fn new() -> Self {
        Self(Arc::new(Inner { cities: watch::Sender::default(), news: Mutex::default() }))
    }

    /// Stores a report from this node or a peer. A new report is queued for broadcast, so it reaches all
    /// members. Peers can send any data, so invalid reports are ignored.
    fn report(&self, text: &str, origin: Origin) {
        let mut words = text.splitn(3, ' ');
        let (Some(Ok(version)), Some(city), Some(weather)) =
            (words.next().map(str::parse), words.next(), words.next())
        else {
            return;
        };
        let is_news = self.0.cities.send_if_modified(|cities| {
            let is_news = cities.get(city).is_none_or(|(known, _)| *known < version);
            if is_news {
                cities.insert(city.to_owned(), (version, weather.to_owned()));
            }
            is_news
        });
        if is_news {
            // A new report replaces a queued one for the same city.
            let news = text.as_bytes();
            self.0.news.lock().expect("the lock is not poisoned").push(news, Some(city.into()), origin, None);
        }
    }

    /// Waits for a report about a city.
    async fn of(&self, city: &str) -> String {
        let mut cities = self.0.cities.subscribe();
        let known = cities.wait_for(|cities| cities.contains_key(city)).await.expect("it is ours");
        known[city].1.clone()
    }
}

impl Delegate for Weather {
    fn notify(&mut self, _: Instant, what: Notification<'_>) {
        let (bytes, origin) = match what {
            // The report is not sent back to the peer that it came from.
            Notification::Message { from, bytes, .. } => (bytes, Origin::at(from)),
            // A state consists of many reports.
            Notification::RemoteState { bytes, .. } => (bytes, Origin::UNKNOWN),
            _ => return,
        };
        String::from_utf8_lossy(bytes).lines().for_each(|line| self.report(line, origin));
    }

    fn has_broadcasts(&self) -> bool {
        !self.0.news.lock().expect("the lock is not poisoned").is_empty()
    }

    fn broadcasts(&mut self, to: Recipient, overhead: usize, limit: usize, put: &mut dyn FnMut(&[u8])) {
        // Each report is sent 4 × ⌈log₁₀(members + 1)⌉ times: 4 times with up to 9 members.
        let times = retransmit_limit(4, 9);
        self.0
            .news
            .lock()
            .expect("the lock is not poisoned")
            .take(to, overhead, limit, times, |message| put(message));
    }

    fn local_state(&mut self, _join: bool, out: &mut Vec<u8>) {
        for (city, (version, weather)) in &*self.0.cities.borrow() {
            out.extend(format!("{version} {city} {weather}\n").bytes());
        }
    }
}

async fn start(name: &str, weather: &Weather) -> Result<Membership, Box<dyn std::error::Error>> {
    let config = MembershipConfig { bind: "127.0.0.1:0".parse()?, ..MembershipConfig::local(name) };
    Ok(Membership::start_with(config, Box::new(weather.clone())).await?.0)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let weather = [Weather::new(), Weather::new(), Weather::new()];
    let a = start("a", &weather[0]).await?;
    let b = start("b", &weather[1]).await?;
    b.join([a.local_addr().to_string()]).await?;

    weather[0].report("1 Rome sunshine", Origin::UNKNOWN);
    weather[0].report("2 Rome rain", Origin::UNKNOWN);
    // The report did not come from the network, so gossip has to be started.
    a.wake().await?;
    println!("b knows of {} in Rome", weather[1].of("Rome").await);

    let late = start("late", &weather[2]).await?;
    late.join([b.local_addr().to_string()]).await?;
    println!("late knows of {} in Rome", weather[2].of("Rome").await);
    for member in late.members().iter() {
        println!("{} at {}", member.name, member.addr);
    }

    println!("b says goodbye");
    b.leave(Duration::from_secs(5)).await?;
    Ok(())
}
