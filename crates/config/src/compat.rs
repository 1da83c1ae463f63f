//! Hidden items of 0.4.0 and earlier that we no longer use. They stay because they were released.

use serfdom::settings_table::{self as table, Owner};

/// The default of a key as the help of its flag shows it. `None` if the agent has no default for the key.
#[doc(hidden)]
#[deprecated(since = "0.2.0", note = "`load` returns the settings with their defaults")]
pub const fn flag_default(key: &str) -> Option<&'static str> {
    match table::find(key) {
        Some(row) if !matches!(row.owner, Owner::Library) => row.flag_default,
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #[test]
    #[expect(deprecated)]
    fn flag_default_is_the_default_of_the_agent() {
        assert_eq!(super::flag_default("retry_interval"), Some("30s"));
        assert_eq!(super::flag_default("log_level"), Some("info"));
        assert_eq!(super::flag_default("consul_datacenter"), Some("dc1"));
        assert_eq!(super::flag_default("node_name"), None);
        assert_eq!(super::flag_default("protocol"), None);
    }
}
