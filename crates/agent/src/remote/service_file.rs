//! Files with services for a client to register.

use std::collections::BTreeMap;

use serfdom_discovery::check::service::Origin;
use serfdom_discovery::definition::admission::check_size;

use crate::config::ServiceSettings;
use crate::config::service::Written;
use crate::config::service_file::decode;
pub use crate::config::service_file::{Definition, InvalidFile};

/// Reads JSON with one service, a list of services, or a configuration that has the key `services`. It ignores the other
/// keys of a configuration.
///
/// ```
/// use serfdom_agent::remote::services::parse;
///
/// assert_eq!(parse(r#"{"name": "web", "port": 80}"#)?.len(), 1);
/// assert_eq!(parse("[\n{\"name\": \"web\"}]").unwrap_err().line, 2);
/// # Ok::<(), serfdom_agent::remote::services::InvalidFile>(())
/// ```
///
/// # Errors
///
/// The text has no service, a service that a client cannot register, or two services with one ID.
pub fn parse(text: &str) -> Result<Vec<Definition>, InvalidFile> {
    let definitions = decode(text)?;

    let mut lines_by_id = BTreeMap::new();
    for &Definition { line, ref settings, .. } in &definitions {
        validate(settings).map_err(|reason| InvalidFile { line, reason })?;

        let id = settings.effective_id();
        if let Some(first) = lines_by_id.insert(id.to_owned(), line) {
            let reason =
                format!("the service in line {first} also has the ID '{id}'; give each its own 'id'");
            return Err(InvalidFile { line, reason });
        }
    }
    Ok(definitions)
}

/// Checks a service as the agent does at a registration. The agent's other services can still leave no room for it.
///
/// # Errors
///
/// A client cannot register the service. The text has the mistake and its remedy.
pub fn validate(settings: &ServiceSettings) -> Result<(), String> {
    let written = Written::Native(settings.clone());
    let service = written.define(Origin::Client).map_err(|error| error.to_string())?;
    check_size([&service], &[]).map_err(|(_, error)| error.to_string())
}
