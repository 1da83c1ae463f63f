//! Hidden items of 0.4.0 and earlier that we no longer use. They stay because they were released.

pub mod command_line {
    //! What the program `serf` took from the internal crates before it depended on them.

    pub use serfdom::proto::trees::{CollectTree, Tree, sort_by, sort_by_key};
    pub use serfdom::proto::vec_map::{VecMap, VecSet};
    pub use serfdom_agent_core::core::data_dir::check_data_dir;
    pub use serfdom_agent_core::core::rendering::check_templates;
    pub use serfdom_config::tokens::token_entry;
    pub use serfdom_discovery::shell::{shell_argument, shell_word};
    pub use serfdom_support::json::{to_string_line, to_string_pretty};
    #[cfg(target_os = "linux")]
    pub use serfdom_support::platform::init;
    pub use serfdom_support::platform::{SignalKind, hang_up, listen_for};
    pub use serfdom_support::shell::export_rpc_addr;
    pub use serfdom_support::text::nearest;
    pub use serfdom_templates::reporter::TemplateReporter;
    pub use serfdom_templates::subscriber::{Subscriber, silence};

    pub use crate::process::run_program;
    pub use crate::process::successor::restart_report;
}
