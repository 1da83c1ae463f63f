//! Describes the errors of the template engine, each with its limit or a remedy.

use minijinja::{Error, ErrorKind};
use serfdom_support::text::{nearest, printable};

use crate::doubts::Finding;
use crate::filters;
use crate::limits::{RECURSION_MAX, STEPS_MAX};
use crate::source::Source;

/// Describes an error in one line that starts with the file and the line. A doubt replaces the advice to add a default,
/// which would only hide a misspelt field.
pub(crate) fn describe(source: &Source, error: &Error, findings: &[Finding]) -> String {
    let problem = match (error.kind(), error.detail()) {
        (ErrorKind::OutOfFuel, _) => "the template takes too many steps or too much memory".into(),
        (ErrorKind::InvalidOperation, Some(detail)) => detail.to_owned(),
        (kind, Some(detail)) => format!("{kind}: {detail}"),
        (kind, None) => kind.to_string(),
    };

    let doubts: Vec<String> = findings.iter().map(|finding| finding.doubt.describe()).collect();
    let doubt = (error.kind() == ErrorKind::UndefinedError && !doubts.is_empty()).then(|| doubts.join("; "));
    let hint = doubt.or_else(|| limit(error)).or_else(|| remedy(error));
    let hint = hint.map(|hint| format!("; {hint}")).unwrap_or_default();
    format!("{}: {}{hint}", source.place(error.line().unwrap_or(1)), printable(&problem))
}

/// The limit that a template has exceeded. The engine has no kinds of errors for most of them.
fn limit(error: &Error) -> Option<String> {
    if error.kind() == ErrorKind::OutOfFuel {
        return Some(format!("the limit is {STEPS_MAX} steps, so shorten its loops"));
    }

    let limit = match error.detail()? {
        "recursion limit exceeded" => format!("{RECURSION_MAX} levels of blocks and macro calls"),
        "template exceeds maximum recursion limits" => "150 levels of blocks and brackets".into(),
        "range has too many elements" => "100000 numbers".into(),
        "repeated string is too large" => "100000000 bytes".into(),
        "repeated sequence is too large" => "100000000 items".into(),
        "Too many arguments in function call" => "2000 arguments".into(),
        _ => return None,
    };
    Some(format!("the limit is {limit}"))
}

fn remedy(error: &Error) -> Option<String> {
    let detail = error.detail().unwrap_or_default();
    let remedy = match error.kind() {
        ErrorKind::UndefinedError => "if a member may lack a tag, select with KEY=\"*\" or add a default",
        // It follows the text of each included file.
        ErrorKind::SyntaxError if detail.ends_with("endwith") => {
            "a block before this line is not closed in its own file"
        }
        ErrorKind::UnknownFilter => return Some(filter_remedy(detail)),
        ErrorKind::UnknownMethod => method_remedy(detail),
        ErrorKind::UnknownTest => "docs/reference/templates.md lists the tests",
        ErrorKind::UnknownFunction => {
            "the functions for the cluster are services, all_services, members, all_members, kv, kv_list, local, nearest \
             and rtt"
        }
        _ => return None,
    };
    Some(remedy.into())
}

/// The detail is `filter NAME is unknown`. Ansible's users may write the name as `ansible.builtin.NAME`.
fn filter_remedy(detail: &str) -> String {
    let name = detail.split(' ').nth(1).unwrap_or_default();
    let name = name.rsplit('.').next().unwrap_or(name);

    match nearest(name, filters::names()) {
        Some(similar) => format!("did you mean '{similar}'?"),
        None => "docs/reference/templates.md lists the filters".into(),
    }
}

/// The detail ends with the name of the method.
fn method_remedy(detail: &str) -> &'static str {
    match detail.rsplit(' ').next().unwrap_or_default() {
        "append" | "extend" | "insert" | "pop" | "remove" | "update" | "setdefault" => {
            "lists and maps cannot be changed: set ns = namespace(list=[]), and then ns.list = ns.list + [item]"
        }
        "sort" | "reverse" => "use the filter of this name",
        _ => "docs/reference/templates.md lists the methods",
    }
}
