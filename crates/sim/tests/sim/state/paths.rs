//! Members that have only datagrams, or only streams.

use std::sync::Arc;

use serfdom_proto::serf::state::Write;
use serfdom_sim::{Fault, Link, Sim};

use crate::state::{SECOND, await_agreement, cluster, log, put, register, registered, status, value, write};

#[test]
fn member_without_datagrams_follows_over_streams() {
    let sim = &mut cluster(3);
    let without_datagrams =
        |from, to, link| if from == 2 || to == 2 { Link { mtu: Some(0), ..link } } else { link };
    sim.network.pair_link = Some(Arc::new(without_datagrams));

    put(sim, 0, "k", "v");
    register(sim, 0, "service", "web");
    await_agreement(sim, 5 * SECOND);
    assert_eq!((value(sim, 2, "k"), registered(sim, 2, 0, "service").as_deref()), (Some("v"), Some("web")));

    assert_eq!(write(sim, 2, Write::put("own", "v").with_copies(3)), Ok(()));
}

#[test]
fn member_without_streams_says_that_it_is_behind() {
    let sim = &mut cluster(3);
    sim.network.faults.insert(2, Fault { refuses_streams: true, ..Fault::default() });
    write(sim, 0, Write::put("k", vec![0; 3000])).unwrap();

    let lines = log(sim, 2, 20 * SECOND);

    assert!(lines.iter().any(|line| line.contains("this node is behind")), "{lines:?}");
    assert!(status(sim, 2).lag >= Some(15 * SECOND));
    assert_eq!((status(sim, 0).lag, status(sim, 1).lag), (None, None));

    sim.network.heal();
    assert!(
        sim.until(60 * SECOND, SECOND, |sim: &Sim| status(sim, 2).lag.is_none() && status(sim, 2).keys == 1)
    );
}
