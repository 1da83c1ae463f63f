//! The tokens in the agent's configuration directory. Each has a file of its own, so no other file is ever edited.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use serfdom::Tags;
use serfdom_client::remote::reload::ReloadReport;
use serfdom_client::{Client, Error, Pairs, Text, os_error};
use serfdom_config::tokens::{Token, entry_with_hash, hash};
use serfdom_config::{Config, Diagnostic, HostNames, Kind, Loaded, Sources, load, load_with_unsaved};
use serfdom_discovery::health::{DRAINED_TAG, FAILING_TAG};
use serfdom_support::json::to_string_pretty;

use super::{METRICS_TOKEN, RIGHTS, entry, new_secret};
use crate::admin::write_secret;
use crate::command::{Failure, Result, failed};
use crate::commands::reload;
use crate::config_dir::create_file;
use crate::connect::{connect_with_secret, is_stopped};
use crate::flags::Flags;
use crate::input::read_file_or_stdin;
use crate::output::{Output, error_line, escape_control, protect_secret_output, warn};

/// In bytes. An agent warns of a shorter `rpc_auth` too.
const SECRET_MIN: usize = 16;
const SECRET_FILE_MAX: u64 = 16 * 1024;

pub(super) async fn add(flags: &Flags, name: &str, out: &mut Output) -> Result {
    let (shared, out_path) = (flags.given_text("secret-file"), flags.given_text("out"));
    let secret = match (&shared, &out_path) {
        (None, _) => new_secret()?,
        (Some(path), None) => read_shared_secret(path)?,
        (Some(_), Some(_)) => return Err(Failure::Usage("Write either -out or -secret-file.".into())),
    };
    let entry = entry(flags, name, &secret)?;

    let Loaded { config, diagnostics } = read_config(flags)?;
    if let Some(error) = typo(&diagnostics) {
        return Err(format!("The token was not added. {error}").into());
    }
    let Some(secret_file) = config.file_of("rpc_auth") else {
        let directory = escape_control(flags.text("config-dir"));
        return Err(format!(
            "The configuration in {directory} has no 'rpc_auth', so a token would limit nothing. Set it there to the output \
             of `serf keygen`, and restart the agent. From then on, its HTTP clients need a token.\n\
             If the agent reads another directory, name that with -config-dir. If it reads none, repeat this command \
             without `add`, to get a secret and an entry for the setting 'tokens'."
        )
        .into());
    };

    let mut created = Vec::new();
    let add = async {
        if let Some(path) = &out_path {
            write_secret(path, &format!("{secret}\n")).map_err(not_written(Path::new(path)))?;
            created.push(PathBuf::from(path));
        }
        if !is_stored(&config, name, &entry)? {
            let (path, text) = token_file(&flags.text("config-dir"), name, &entry);
            require_valid_with(flags, &path, &text)?;
            // The agent can read the file with its own secret, whichever user it runs as.
            create_file(&path, &text, |file| file.copy_access_from(secret_file))
                .map_err(not_written(&path))?;
            created.push(path);
        }
        activate(&config, &secret).await
    };
    let result = add.await;
    if result.is_err() {
        for path in created {
            let _ = fs::remove_file(path);
        }
    }
    let state = result?;

    if shared.is_none() && out_path.is_none() {
        protect_secret_output();
        out.report(&secret, &json!({"secret": secret, "entry": entry}));
    } else if out.is_json {
        out.report("", &json!({"entry": entry}));
    }
    error_line(&format!("==> The token '{name}' {state}."));
    if name == METRICS_TOKEN && shared.is_none() {
        mention_setup(&hash(secret.as_bytes()));
    }
    Ok(())
}

fn mention_setup(hash: &str) {
    error_line(&escape_control(format!(
        "Note: to let Prometheus scrape a machine, run `serf setup -metrics={hash}` there."
    )));
}

pub(super) async fn extend(flags: &Flags, name: &str, out: &mut Output) -> Result {
    let has_rights = RIGHTS.iter().any(|(flag, _)| flags.given(flag).is_some());
    if !has_rights || flags.given("out").is_some() || flags.given("secret-file").is_some() {
        return Err(Failure::Usage("-extend takes the rights to add, and keeps the token's secret.".into()));
    }

    // Two commands at once would lose the rights of one. Not every system can lock a directory.
    let _lock =
        File::open(flags.text("config-dir")).and_then(|directory| directory.lock().map(|()| directory));
    let Loaded { config, diagnostics } = read_config(flags)?;
    if let Some(error) = typo(&diagnostics) {
        return Err(format!("The token was not changed. {error}").into());
    }
    let Some((token, path)) = own_token(&config, flags, name, "Add the rights there")? else {
        return Err(format!(
            "There is no token '{}'. To create it, leave out -extend.",
            escape_control(name)
        )
        .into());
    };

    let rights = RIGHTS.map(|(flag, key)| {
        let granted = token.all_patterns().filter(|(right, _)| right == key);
        let patterns = granted.map(|(_, pattern)| pattern.to_owned()).chain(flags.list(&[flag]));
        (key, Vec::from_iter(BTreeSet::from_iter(patterns)))
    });
    let entry = entry_with_hash(name, token.hash(), &rights).map_err(failed("Invalid token"))?;
    let entry: Value = serde_json::from_str(&entry).map_err(failed("Invalid token"))?;

    let former = fs::read(&path).map_err(not_written(&path))?;
    let (_, text) = token_file(&flags.text("config-dir"), name, &entry);
    serfdom::files::replace(&path, text.as_bytes()).map_err(not_written(&path))?;
    if let Err(failure) = reload(&config).await {
        serfdom::files::replace(&path, &former).map_err(failed("Error restoring the token"))?;
        return Err(format!("The token was not changed. {failure}").into());
    }

    let text = format!("==> The token '{name}' now has {}.", rights_of(&entry));
    out.report(escape_control(text), &json!({"entry": entry}));
    Ok(())
}

/// The token with this name and its file. It fails if that file is the user's, where they have to make the `edit`.
fn own_token<'a>(
    config: &'a Config,
    flags: &Flags,
    name: &str,
    edit: &str,
) -> Result<Option<(&'a Token, PathBuf)>> {
    let Some(index) = config.tokens.iter().position(|token| token.name == name) else { return Ok(None) };
    let path = file_for(&flags.text("config-dir"), name);
    match config.file_of(&format!("tokens[{index}]")) {
        Some(file) if file != path || !has_only_one_token(file) => {
            let file = file.display();
            Err(format!("The token '{name}' is in your own file {file}. {edit}, and run `serf reload`.")
                .into())
        }
        file => Ok(file.map(|_| (&config.tokens[index], path))),
    }
}

fn read_shared_secret(path: &str) -> Result<String> {
    let bytes = read_file_or_stdin("secret", path, SECRET_FILE_MAX)?;
    let secret = serfdom::text::secret(&bytes)
        .map_err(|reason| format!("Error reading the secret in '{path}': it {reason}"))?;
    if secret.len() < SECRET_MIN || secret.contains(char::is_whitespace) {
        return Err(format!(
            "'{path}' has no secret. It must be one word of at least {SECRET_MIN} characters."
        )
        .into());
    }
    Ok(secret)
}

/// Whether the configuration has this very token, so that a script can repeat the command.
fn is_stored(config: &Config, name: &str, entry: &Value) -> Result<bool> {
    match config.tokens.iter().find(|token| token.name == name) {
        None => Ok(false),
        Some(token) if json!(token) == *entry => Ok(true),
        Some(_) => Err(format!(
            "There is already a token named '{name}'. Add rights to it with -extend, choose another name, or first run \
             `serf token remove {name}`."
        )
        .into()),
    }
}

/// A file that the agent rejects would keep it from starting, and a rejected reload stays on its list of problems.
fn require_valid_with(flags: &Flags, path: &Path, text: &str) -> Result {
    let sources = Sources { files: vec![flags.text("config-dir").into(), path.into()], ..Sources::default() };
    let loaded = load_with_unsaved(&sources, &[(path.into(), text.to_owned())].into(), HostNames::Skip);
    match loaded.diagnostics.iter().find(|it| it.is_error() && it.kind <= Kind::Value) {
        Some(error) => {
            Err(escape_control(format!("The token was not added. Error in the configuration: {error}"))
                .into())
        }
        None => Ok(()),
    }
}

/// Makes a running agent accept a stored token. Returns the end of a sentence about that token.
async fn activate(config: &Config, secret: &str) -> Result<&'static str> {
    let not_added = |failure: Failure| Failure::from(format!("The token was not added. {failure}"));
    if reload(config).await.map_err(not_added)?.is_none() {
        return Ok("is stored, and works once the agent is running");
    }

    let refused =
        |error| format!("The agent refuses it: {error}. Name the directory that it reads with -config-dir.");
    Client::connect(&config.settings.rpc_addr, secret)
        .await
        .map_err(|error| not_added(refused(error).into()))?;
    Ok("is in effect on this agent")
}

pub(super) async fn remove(flags: &Flags, name: &str, out: &mut Output) -> Result {
    // The name becomes a part of a path.
    entry(flags, name, "")?;
    let Loaded { config, diagnostics } = read_config(flags)?;
    if let Some(error) = typo(&diagnostics) {
        warn(&error);
    }

    let found = own_token(&config, flags, name, "Remove it there")?;
    if let Some((_, path)) = &found {
        serfdom::files::remove(path)
            .map_err(|error| format!("Error deleting {}: {}", path.display(), os_error(&error)))?;
    }

    // An earlier attempt may have deleted the file, and failed at this step.
    let report = reload(&config).await.map_err(|failure| {
        format!(
            "The running agent may still accept the token '{name}'. {failure}\nFix that, and run this again."
        )
    })?;
    if report.is_none() {
        let address = &config.settings.rpc_addr;
        let text = escape_control(format!(
            "no agent answers at {address}, so none was reloaded. One at another address accepts the token until you \
             run `serf reload`"
        ));
        // The agent may have its address from a flag.
        if std::env::var("SERF_RPC_ADDR").is_ok_and(|given| !given.is_empty() && given != *address) {
            return Err(format!("Error: {text}").into());
        }
        warn(&text);
    }
    let has_changed_tokens = report.is_some_and(|report| report.changed.iter().any(|it| is_about_tokens(it)));
    if found.is_none() && !has_changed_tokens {
        return Err(format!("There is no token '{name}'. `serf token list` shows them.").into());
    }

    out.report(format!("==> The token '{name}' is removed."), &json!({"removed": name}));
    Ok(())
}

/// Whether `serf token add` has written this file, and nobody has added to it.
pub(in crate::commands) fn is_token_file(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("token-"))
        && has_only_one_token(path)
}

/// Somebody may have added other settings to the file.
fn has_only_one_token(file: &Path) -> bool {
    let settings: Option<Value> = fs::read(file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
    settings.is_some_and(|it| it == json!({"tokens": [it["tokens"][0]]}))
}

pub(super) fn list(flags: &Flags, out: &mut Output) -> Result {
    let Loaded { config, diagnostics } = read_config(flags)?;
    let (mut lines, mut documents) = (Vec::new(), Vec::new());
    for (index, token) in config.tokens.iter().enumerate() {
        let file = config
            .file_of(&format!("tokens[{index}]"))
            .map(|file| file.display().to_string())
            .unwrap_or_default();
        let mut document = json!(token);
        lines.push(escape_control(format!("{}: {} ({file})", token.name, rights_of(&document))));

        document.as_object_mut().map(|entry| entry.shift_remove("sha256"));
        document["file"] = file.into();
        documents.push(document);
    }

    if let Some(error) = typo(&diagnostics) {
        if lines.is_empty() {
            return Err(error.into());
        }
        warn(&format!("the list may be incomplete. {error}"));
    }
    if lines.is_empty() {
        lines.push("There are no tokens. `serf token add NAME` creates one.".to_owned());
    }
    out.report(lines.join("\n"), &json!({"tokens": documents}));
    if let Some(token) = config.tokens.iter().find(|token| token.name == METRICS_TOKEN && !out.is_json) {
        mention_setup(token.hash());
    }
    Ok(())
}

/// The rights of an entry, as the flags that grant them.
fn rights_of(entry: &Value) -> String {
    let mut flags = Vec::new();
    for (flag, key) in RIGHTS {
        let patterns = entry[key].as_array().into_iter().flatten().filter_map(Value::as_str);
        flags.extend(patterns.map(|pattern| format!("-{flag}={pattern}")));
    }
    if flags.is_empty() { "read-only".to_owned() } else { flags.join(" ") }
}

/// A file with a typo may have settings and tokens that the running agent still uses.
fn typo(diagnostics: &[Diagnostic]) -> Option<String> {
    let error = diagnostics.iter().find(|it| it.kind == Kind::Decode)?;
    Some(escape_control(format!("Error in the configuration: {error}")))
}

/// Other errors are left to the caller, so that a mistake in one file doesn't keep you from deleting another.
fn read_config(flags: &Flags) -> Result<Loaded> {
    let loaded = load(
        &Sources { files: vec![flags.text("config-dir").into()], ..Sources::default() },
        HostNames::Skip,
    );
    match loaded.diagnostics.iter().find(|it| it.kind == Kind::Read) {
        Some(error) => Err(escape_control(format!(
            "Cannot read the agent's configuration: {error}. Run this as root, or name its directory with -config-dir."
        ))
        .into()),
        None => Ok(loaded),
    }
}

fn file_for(directory: &str, name: &str) -> PathBuf {
    Path::new(directory).join(format!("token-{name}.json"))
}

/// The path and the text of the file for an entry.
pub(in crate::commands) fn token_file(directory: &str, name: &str, entry: &Value) -> (PathBuf, String) {
    (file_for(directory, name), to_string_pretty(&json!({"tokens": [entry]})) + "\n")
}

/// `None` if the agent isn't running.
pub(in crate::commands) async fn reload(config: &Config) -> Result<Option<ReloadReport>> {
    let agent = match connect_with_secret(config).await {
        Err(Error::Dial(error)) if is_stopped(&error) => return Ok(None),
        Err(Error::Agent(_)) => {
            return Err(
                "The agent doesn't have the 'rpc_auth' of its configuration yet, so restart it first.".into(),
            );
        }
        connection => connection.map_err(failed("Error connecting to Serf agent"))?,
    };

    let former = agent.stats().await.map_err(failed("Error querying agent"))?;
    let report = reload::ask(&agent, None).await?;
    if !report.errors.is_empty() {
        return Err(escape_control(format!(
            "The agent has rejected its configuration: {}",
            report.errors.join("; ")
        ))
        .into());
    }

    // A reload undoes `serf tags`, which nobody expects of a command for tokens.
    let has_new_tags = report.changed.iter().any(|change| change.starts_with("tags") || change == "role");
    if let Some(tags) = former.get("tags").filter(|_| !has_new_tags) {
        restore_tags(&agent, &config.node.serf.tags, tags).await?;
    }

    for change in report.changed.iter().filter(|change| !is_about_tokens(change)) {
        warn(&escape_control(format!("the reload has also applied an earlier edit: {change}")));
    }
    Ok(Some(report))
}

/// Changes the configured tags back into those that the agent had. Its checks and its drain have kept theirs.
async fn restore_tags(agent: &Client, configured: &Tags, former: &Pairs<Text>) -> Result {
    let is_plain = |key: &str| ![FAILING_TAG, DRAINED_TAG].contains(&key);
    let is_lost = |(key, value): &&(Text, Text)| {
        let key = key.to_string();
        is_plain(&key) && configured.get(&key) != Some(&value.to_string())
    };

    let set: Pairs<Text> = former.iter().filter(is_lost).cloned().collect();
    let deleted = configured.keys().filter(|key| is_plain(key) && former.get(key).is_none());
    let delete: Vec<_> = deleted.cloned().map(Text::from).collect();
    if set.is_empty() && delete.is_empty() {
        return Ok(());
    }
    agent.tags(set, delete).await.map_err(failed("Error restoring the tags"))
}

fn is_about_tokens(change: &str) -> bool {
    change.starts_with("tokens")
}

fn not_written(path: &Path) -> impl FnOnce(std::io::Error) -> Failure {
    move |error| {
        format!("Error writing {}: {}. Nothing was changed.", path.display(), os_error(&error)).into()
    }
}
