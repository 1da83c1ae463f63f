//! The faults that tests plant, to show that each rule catches one.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plant {
    MissesStateChanges,
    HidesFullDisk,
    DropsHandover,
    IgnoresRoles,
    OverlooksFailures,
    IgnoresPlans,
    RunsScriptEarly,
    ForgetsFailedDeploy,
    IgnoresMinimum,
    StoresVersionFirst,
    SkipsHealthyTime,
    RollsBackTooFew,
    ForgetsEarlierRuns,
    IgnoresIntents,
    WaitsTooLong,
    SkipsGuard,
    IgnoresSuspicions,
    HidesCommands,
}
