//! Registers services from a file, or one from flags.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use serfdom::text::quote;
use serfdom_agent::remote::services::{Definition, parse};
use serfdom_client::remote::services;
use serfdom_client::remote::services::ServiceSettings;

use crate::command::{Failure, Result, failed};
use crate::connect::{await_call, connect};
use crate::flags::Flags;
use crate::input::read_file_or_stdin;
use crate::output::{Output, escape_control, warn};

/// The flags that describe a service.
pub(super) const FLAGS: &[&str] = &[
    "name",
    "port",
    "id",
    "address",
    "weight",
    "tag",
    "meta",
    "http",
    "header",
    "tcp",
    "grpc",
    "grpc-tls",
    "every",
    "timeout",
    "falls",
    "rises",
    "ttl",
    "remove-after",
];
/// In bytes, as for a configuration file.
const FILE_MAX: u64 = 16 << 20;

/// A valid service, and the start of an error about it.
struct Request {
    settings: ServiceSettings,
    context: String,
}

pub(super) async fn run(arguments: &[&str], flags: &Flags, out: &mut Output) -> Result {
    let has_flags = FLAGS.iter().any(|name| flags.given(name).is_some());
    let requests = match (arguments, has_flags) {
        ([], true) => vec![of_flags(flags)?],
        ([path], false) => of_file(path)?,
        _ => {
            let forms =
                "Write `serf services register FILE`, or `serf services register -name=NAME -port=PORT`.";
            return Err(Failure::Usage(forms.into()));
        }
    };

    let agent = connect(flags).await?;
    let mut warnings = BTreeSet::new();
    for Request { settings, context } in requests {
        let applied = await_call(&context, services::register(&agent, &settings)).await?;
        out.record(out.with_name("Registered the service '", &applied.id, "'"), &json!({"id": applied.id}));

        if let Some(warning) = applied.warning
            && warnings.insert(warning.clone())
        {
            warn(&warning);
        }
    }
    Ok(())
}

fn of_file(path: &str) -> Result<Vec<Request>> {
    let file = serfdom::text::decode(&read_file_or_stdin("services", path, FILE_MAX)?);
    let name = if path == "-" { "standard input".to_owned() } else { escape_control(path) };
    if let Some(warning) = file.warning() {
        warn(&format!("{name}: {warning}"));
    }

    let definitions = parse(&file.text).map_err(|error| format!("Error in {name}:{error}"))?;
    for Definition { line, warnings, .. } in &definitions {
        warnings.iter().for_each(|warning| warn(&format!("{name}:{line}: {warning}")));
    }

    let request = |Definition { line, settings, .. }| Request {
        settings,
        context: format!("Error registering the service in {name}:{line}"),
    };
    Ok(definitions.into_iter().map(request).collect())
}

fn of_flags(flags: &Flags) -> Result<Request> {
    if flags.given("name").is_none() || flags.given("port").is_none() {
        return Err(Failure::Usage("A service needs -name and -port.".into()));
    }

    let mut service = json!({"tags": flags.list(&["tag"]), "meta": meta(flags)?, "checks": checks(flags)?});
    for key in ["name", "id", "address"] {
        if let Some(text) = flags.given(key) {
            service[key] = text;
        }
    }
    for key in ["port", "weight"] {
        if let Some(number) = number(flags, key)? {
            service[key] = number;
        }
    }

    let context = "Error registering the service";
    let definitions = parse(&service.to_string()).map_err(|error| error.reason);
    let Definition { settings, warnings, .. } = definitions.map_err(failed(context))?.remove(0);

    warnings.iter().for_each(|warning| warn(warning));
    Ok(Request { settings, context: context.to_owned() })
}

fn number(flags: &Flags, key: &str) -> Result<Option<Value>> {
    let Some(text) = flags.given_text(key) else { return Ok(None) };
    let invalid = |_| format!("Error: -{key} is {}; set a number from 1 to 65535", quote(text.as_bytes()));
    Ok(Some(text.parse::<u16>().map_err(invalid)?.into()))
}

fn meta(flags: &Flags) -> Result<BTreeMap<String, String>> {
    let mut meta = BTreeMap::new();
    for text in flags.list(&["meta"]) {
        let Some((key, value)) = text.split_once('=') else {
            return Err(format!("Error: -meta is {}; write KEY=VALUE", quote(text.as_bytes())).into());
        };
        meta.insert(key.to_owned(), value.to_owned());
    }
    Ok(meta)
}

/// The error doesn't quote the flag, because a header may be secret.
fn headers(flags: &Flags) -> Result<BTreeMap<String, String>> {
    let mut headers = BTreeMap::new();
    for text in flags.list(&["header"]) {
        let Some((name, value)) = text.split_once('=') else {
            return Err("Error: -header has no '='; write NAME=VALUE".into());
        };
        headers.insert(name.to_owned(), value.to_owned());
    }
    Ok(headers)
}

/// One check for each of `-http`, `-tcp`, `-grpc` and `-ttl`.
fn checks(flags: &Flags) -> Result<Vec<Value>> {
    let mut checks = Vec::new();
    for kind in ["http", "tcp", "grpc"] {
        for check in flags.list(&[kind]).into_iter().map(|target| json!({kind: target})) {
            if !checks.contains(&check) {
                checks.push(check);
            }
        }
    }

    for (key, value) in [
        ("every", flags.given("every")),
        ("timeout", flags.given("timeout")),
        ("falls", number(flags, "falls")?),
        ("rises", number(flags, "rises")?),
    ] {
        let Some(value) = value else { continue };
        if checks.is_empty() {
            return Err(Failure::Usage(format!("-{key} needs -http, -tcp or -grpc.")));
        }
        checks.iter_mut().for_each(|check| check[key] = value.clone());
    }
    checks.extend(flags.given("ttl").map(|ttl| json!({"ttl": ttl})));

    let headers = headers(flags)?;
    if !headers.is_empty() {
        if flags.given("http").is_none() {
            return Err(Failure::Usage("-header needs -http.".into()));
        }
        for check in checks.iter_mut().filter(|check| check.get("http").is_some()) {
            check["headers"] = json!(headers);
        }
    }

    if let Some(has_tls) = flags.given("grpc-tls") {
        if flags.given("grpc").is_none() {
            return Err(Failure::Usage("-grpc-tls needs -grpc.".into()));
        }
        for check in checks.iter_mut().filter(|check| check.get("grpc").is_some()) {
            check["grpc_tls"] = has_tls.clone();
        }
    }

    if let Some(time) = flags.given("remove-after") {
        if checks.is_empty() {
            return Err(Failure::Usage("-remove-after needs a check: -http, -tcp, -grpc or -ttl.".into()));
        }
        checks.iter_mut().for_each(|check| check["remove_after"] = time.clone());
    }
    Ok(checks)
}
