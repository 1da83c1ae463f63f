//! How the changes of members, sites, services, checks and drains become the entries of `serf history`.

pub mod action;
pub mod announcements;
pub mod entry;
pub mod flaps;
mod phrase;
pub mod queue;
pub mod reports;
pub mod restored;
pub mod series;
pub mod service;
pub mod sites;
mod texts;
