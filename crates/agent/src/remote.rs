//! Checks, keys, query results, services and shared values of an agent, through a [`Client`](serfdom_client::Client).
//!
//! These are the items of [`serfdom_client::remote`], which a program can use without this crate. Only [`StateReader`]
//! and the validation of services, such as [`services::parse`], need the agent's code.

pub use serfdom_client::remote::{CallError, health, keys, queries, values};
pub use serfdom_templates::state_reader::StateReader;

pub mod services {
    //! The calls for services, and the files from which a client registers them.

    pub use serfdom_client::remote::services::{
        Applied, ChangeDocument, Selection, announced_instances, deregister, find, instances, list, register,
        report, set_drained,
    };
    pub use serfdom_config::service_file::{Definition, InvalidFile, parse, validate};
}
