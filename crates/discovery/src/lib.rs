//! The rules of Serfdom's service discovery: what members announce, whether an instance is healthy, and which instances
//! an answer has. This crate reads no clock, opens no socket or file, and needs no runtime.
//!
//! **It is internal, and any release may change it.** Use `serfdom`, `serfdom-client` or `serfdom-agent` instead.
//!
//! | Module | Job |
//! |---|---|
//! | [`definition`], [`check`] | a service of this node, and its checks |
//! | [`local`] | the state of this node: what it stores, announces and replies |
//! | [`deploy`] | the version of a service, and how an instance gets it |
//! | [`service`] | a service, and how it travels in the state of its member |
//! | [`node`], [`instance`] | a member with its services, and one of those services |
//! | [`health`] | the states of health |
//! | [`catalog`] | all members at one time |
//! | [`view`] | follows the members, and keeps the catalog up to date |
//! | [`problems`] | what is wrong with the cluster: every rule, with its text |
//! | [`balance`] | the instances that a program may call, and its choice among them |
//! | [`maintenance`] | the drains and weights that other members request |
//! | [`minimum`] | whether a drain or a weight leaves a service enough instances |
//! | [`history`] | the entries of `serf history`, and how many of them are kept |
//! | [`selector`], [`locality`], [`outages`] | selection by tags, by site and by reachability |
#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    reason = "only the other crates of Serfdom use these items"
)]

pub mod balance;
pub mod catalog;
pub mod check;
pub mod definition;
pub mod deploy;
pub mod health;
pub mod history;
pub mod instance;
pub mod local;
pub mod locality;
pub mod maintenance;
pub mod minimum;
pub mod names;
pub mod node;
pub mod outages;
pub mod problems;
pub mod selector;
pub mod service;
pub mod shell;
pub mod tags;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod text;
pub mod text_map;
pub mod values;
mod verdict;
pub mod view;
