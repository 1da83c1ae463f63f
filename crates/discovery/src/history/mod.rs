//! How the changes of members, sites, services, checks and drains become the entries of `serf history`.

pub mod announcements;
pub mod entry;
pub mod flaps;
pub mod queue;
pub mod restored;
pub mod sites;
