//! Plain data about the cluster, without tasks, locks or I/O.

pub(crate) mod availability;
pub(crate) mod catalog;
pub(crate) mod changes;
pub(crate) mod confirmation;
pub(crate) mod document;
pub(crate) mod events;
pub(crate) mod handlers;
pub(crate) mod health;
pub(crate) mod health_item;
pub(crate) mod instance;
pub(crate) mod locality;
pub(crate) mod members;
pub(crate) mod names;
pub(crate) mod node;
pub(crate) mod outages;
pub(crate) mod selection;
pub(crate) mod selector;
pub(crate) mod service;
pub(crate) mod tags;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod text_map;
pub(crate) mod tokens;
pub(crate) mod trust;
mod verdict;
pub(crate) mod view;
