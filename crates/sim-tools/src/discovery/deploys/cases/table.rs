//! The cases that have a fixed course. Each rule of deploys has one here that gets clearly worse without it.

use std::time::Duration;

use serfdom_discovery::testing::formats::SECOND;

use super::{Case, DRAIN_TIME, FOREVER, NEW, OLD, crashes};
use crate::discovery::Verdict;
use crate::discovery::application::Flaw;
use crate::discovery::attempts::Condition;

pub(super) struct Story {
    pub(super) name: &'static str,
    pub(super) servers: usize,
    pub(super) goes_back: bool,
    pub(super) batch_size: usize,
    pub(super) drain_time: Duration,
    pub(super) has_cache: bool,
    pub(super) is_rarely_checked: bool,
    pub(super) goal: Goal,
    /// What an ideal run of the rule takes on average, without any delay for gossip or calls. A fifth more is allowed.
    pub(super) seconds: u32,
    pub(super) prepare: fn(&mut Case<'_>) -> Verdict,
}

#[derive(Clone, Copy)]
pub(super) enum Goal {
    /// The version reaches all servers, with up to this many commands.
    Finishes { commands: usize },
    /// The command fails, and the version has reached at most this many servers.
    Stops { spread: usize },
}

const fn forward(
    name: &'static str,
    servers: usize,
    seconds: u32,
    prepare: fn(&mut Case<'_>) -> Verdict,
) -> Story {
    let goal = Goal::Finishes { commands: 1 };
    Story {
        name,
        servers,
        goes_back: false,
        batch_size: 1,
        drain_time: DRAIN_TIME,
        has_cache: false,
        is_rarely_checked: false,
        goal,
        seconds,
        prepare,
    }
}

const fn back(
    name: &'static str,
    servers: usize,
    seconds: u32,
    prepare: fn(&mut Case<'_>) -> Verdict,
) -> Story {
    Story { goes_back: true, ..forward(name, servers, seconds, prepare) }
}

impl Story {
    const fn repeated(self) -> Self {
        Self { goal: Goal::Finishes { commands: 6 }, ..self }
    }

    const fn stops_at(self, spread: usize) -> Self {
        Self { goal: Goal::Stops { spread }, ..self }
    }

    const fn with_cache(self) -> Self {
        Self { has_cache: true, ..self }
    }

    const fn rarely_checked(self) -> Self {
        Self { is_rarely_checked: true, ..self }
    }

    const fn with_short_drain(self) -> Self {
        Self { drain_time: Duration::from_secs(2), ..self }
    }
}

pub(super) const STORIES: &[Story] = &[
    forward("one server", 1, 28, |_| Ok(())),
    forward("two servers", 2, 55, |_| Ok(())),
    forward("five servers", 5, 138, |_| Ok(())),
    forward("a stumble in each warm-up", 5, 152, |case| {
        case.change(1..6, |it| it.stumbles = true);
        Ok(())
    }),
    forward("the spare is slow during a drain", 2, 55, |case| {
        let start = case.now() + SECOND;
        case.fleet.application(2).outages.push((start..start + 12 * SECOND, Condition::Hung));
        Ok(())
    }),
    forward("an updated machine dies", 5, 747, |case| {
        case.power_failure = Some((case.now() + 60 * SECOND, 1));
        Ok(())
    })
    .repeated(),
    forward("an updated machine dies, and is skipped", 5, 297, |case| {
        case.power_failure = Some((case.now() + 60 * SECOND, 1));
        case.skip = Some(1);
        Ok(())
    })
    .repeated(),
    forward("a canary has been down for a long time", 5, 85, |case| {
        case.deploy_to(1..3, NEW)?;
        case.fleet.cluster.power_off(1);
        case.wait(660 * SECOND)
    }),
    forward("a full disk, which is then drained", 5, 82, |case| {
        case.change(2..3, |it| it.is_broken = true);
        case.command(NEW, false, FOREVER)?;
        case.fleet.cluster.drain_node(2, true);
        case.wait(SECOND)
    }),
    forward("after a failed download", 5, 127, |case| {
        case.set_flaw(NEW, Some(Flaw::NoDownload));
        case.command(NEW, false, FOREVER)?;
        case.set_flaw(NEW, None);
        Ok(())
    }),
    forward("a fix for a broken canary", 5, 138, |case| {
        case.set_flaw("v9", Some(crashes(3, 100)));
        case.command("v9", false, 40 * SECOND)
    }),
    forward("a fix for a crash loop on all servers", 5, 138, |case| {
        case.change(1..6, |it| it.flaw = Some(crashes(15, 5000)));
        case.wait(60 * SECOND)
    }),
    forward("the database fails for 30 s", 5, 225, |case| case.fail(1..6, 60 * SECOND, 30 * SECOND))
        .repeated(),
    forward("the database fails for 200 s", 5, 395, |case| case.fail(1..6, 60 * SECOND, 200 * SECOND))
        .repeated(),
    forward("the database fails in the healthy time of the only server", 1, 83, |case| {
        case.fail(1..2, 20 * SECOND, 4 * SECOND)
    })
    .repeated(),
    forward("the database fails for 2 minutes as the only server starts", 1, 138, |case| {
        case.fail(1..2, 16 * SECOND, 125 * SECOND)
    })
    .stops_at(1),
    forward("a checked cache restarts during a drain", 3, 85, |case| case.restart_cache(SECOND)).with_cache(),
    forward("one restart with a healthy time of a minute", 3, 280, |case| {
        case.timing.healthy_time = 60 * SECOND;
        case.restart(1, &[140])
    }),
    forward("one restart with a healthy time of five minutes", 2, 900, |case| {
        case.timing.healthy_time = 300 * SECOND;
        case.restart(1, &[600])
    }),
    forward("other deploys restart a shared server twice", 5, 185, |case| case.restart(1, &[42, 67])),
    forward("they do so in its healthy time", 2, 70, |case| case.restart(1, &[20, 26])),
    forward("updated servers are slow now and then", 5, 138, |case| {
        let start = case.now();
        for (at, seconds) in [(1, 32), (2, 60), (1, 90), (3, 120)] {
            let start = start + SECOND * seconds;
            case.fleet.application(at).outages.push((start..start + 8 * SECOND, Condition::Hung));
        }
        Ok(())
    })
    .repeated(),
    forward("a crash every 15 s, with a short drain", 8, 180, |case| {
        case.set_flaw(NEW, Some(crashes(15, 100)));
        Ok(())
    })
    .with_short_drain()
    .stops_at(2),
    forward("a crash every 25 s", 8, 180, |case| {
        case.set_flaw(NEW, Some(crashes(25, 100)));
        Ok(())
    })
    .stops_at(2),
    forward("a crash every 45 s", 8, 255, |case| {
        case.set_flaw(NEW, Some(crashes(45, 100)));
        Ok(())
    })
    .stops_at(2),
    forward("a crash every 3 s, without a spare", 1, 30, |case| {
        case.set_flaw(NEW, Some(crashes(3, 100)));
        Ok(())
    })
    .stops_at(1),
    forward("rare errors with a healthy time of a minute", 1, 80, |case| {
        case.timing.healthy_time = 60 * SECOND;
        (1..40).try_for_each(|round| case.fail(1..2, 7 * SECOND * round + SECOND * round / 7, SECOND / 3))
    }),
    forward("an updated server fails between two checks", 4, 180, |case| {
        case.fail(1..2, 45 * SECOND, FOREVER)
    })
    .rarely_checked()
    .stops_at(2),
    forward("it does so during the last turn", 2, 180, |case| case.fail(1..2, 45 * SECOND, FOREVER))
        .rarely_checked()
        .stops_at(2),
    forward("the only spare fails between two checks", 2, 140, |case| {
        case.fail(2..3, Duration::ZERO, FOREVER)
    })
    .rarely_checked()
    .stops_at(1),
    forward("the last server in rotation restarts", 2, 120, |case| {
        case.fleet.cluster.drain_node(2, true);
        case.restart(1, &[20])
    })
    .stops_at(0),
    back("five servers", 5, 138, |_| Ok(())),
    back("a total outage", 20, 21, |case| {
        case.change(1..21, |it| it.flaw = Some(Flaw::NeverStarts));
        case.wait(20 * SECOND)
    }),
    back("two with the target have long been off", 5, 82, |case| {
        case.deploy_to(4..6, NEW)?;
        (4..6).for_each(|at| case.fleet.cluster.power_off(at));
        case.deploy_to(1..2, OLD)?;
        case.wait(20 * SECOND)
    }),
    back("two were broken before", 5, 83, |case| {
        case.change(1..3, |it| it.is_broken = true);
        case.fail(1..3, Duration::ZERO, FOREVER)?;
        case.wait(20 * SECOND)
    }),
    back("two that have always had the target fall ill", 10, 82, |case| {
        case.deploy_to(1..11, NEW)?;
        case.deploy_to(1..4, OLD)?;
        case.fail(9..11, 5 * SECOND, FOREVER)
    }),
    // The servers try again by themselves, after pauses that double.
    back("the database fails throughout", 5, 320, |case| {
        case.fail(1..6, Duration::ZERO, 300 * SECOND)?;
        case.wait(20 * SECOND)
    }),
    back("the database fails in the healthy time of all servers", 3, 20, |case| {
        case.change(1..4, |it| it.flaw = Some(Flaw::NeverStarts));
        case.wait(20 * SECOND)?;
        case.fail(1..4, 11 * SECOND, 4 * SECOND)
    }),
    back("a checked cache restarts", 4, 100, |case| case.restart_cache(26 * SECOND)).with_cache().repeated(),
    back("the former version overloads the database", 5, 130, |case| {
        case.fail(1..6, 60 * SECOND, 8 * SECOND)
    }),
    back("a crash loop on all servers", 5, 45, |case| {
        case.change(1..6, |it| it.flaw = Some(crashes(15, 5000)));
        case.wait(60 * SECOND)
    }),
    back("the database fails after the target has died twice", 5, 200, |case| {
        case.set_flaw(NEW, Some(Flaw::Dies { after: 15 * SECOND }));
        case.fail(3..6, 100 * SECOND, 20 * SECOND)
    })
    .stops_at(2),
    back("the target keeps crashing on one of two", 2, 40, |case| {
        case.set_flaw(NEW, Some(crashes(7, 3000)));
        Ok(())
    })
    .with_short_drain()
    .stops_at(1),
    back("the script hangs on one server", 3, 170, |case| {
        case.change(1..2, |it| (it.is_broken, it.script_time) = (true, Some(600 * SECOND)));
        Ok(())
    }),
    back("the first server fails, and the minimum allows no second", 3, 16, |case| {
        case.change(1..2, |it| it.is_broken = true);
        case.set_minimum(2)
    })
    .stops_at(1),
];

/// These take minutes to simulate.
pub(super) const LARGE: &[Story] = &[
    forward("a blip a day on each server", 100, 3170, |case| case.add_slow_starts_and_blips(1)).repeated(),
    forward("twelve blips a day on each server", 100, 3251, |case| case.add_slow_starts_and_blips(12))
        .repeated(),
    Story { batch_size: 10, ..back("ten at a time", 100, 327, |_| Ok(())) },
    back("24 blips a day on each server", 100, 2606, |case| case.add_blips(24)).repeated(),
    back("three full disks", 100, 2708, |case| {
        [7, 40, 41].into_iter().for_each(|at| case.fleet.application(at).is_broken = true);
        Ok(())
    })
    .repeated(),
];
