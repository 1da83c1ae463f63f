//! The output of `serf deploy`, `-results` and `-at-a-time`: one record for each node.

use std::time::Duration;

use serde_json::json;
use serfdom_client::Text;
use serfdom_client::remote::queries::{HandlerResult, HandlerStatus};

use crate::command::{Result, exit_code};
use crate::output::{Output, escape_control};

/// The number of lines of a failed handler that `-at-a-time` prints as text.
const FAILURE_LINES: usize = 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    Ok,
    Failed,
    Skipped,
}

/// What has happened on one node.
pub(crate) struct Outcome {
    pub(crate) status: Status,
    /// Whether a restart of an agent can explain the failure: a signal has ended the handler, or its result is lost.
    pub(crate) is_interrupted: bool,
    /// Why the node has failed or was skipped.
    pub(crate) reason: String,
    exit_code: Option<i32>,
    pub(crate) output: String,
    /// The number of bytes before `output` that the node has left out.
    omitted_bytes: u64,
}

impl Outcome {
    fn new(status: Status, reason: String) -> Self {
        Self {
            status,
            is_interrupted: false,
            reason,
            exit_code: None,
            output: String::new(),
            omitted_bytes: 0,
        }
    }

    pub(crate) fn failed(reason: impl Into<String>) -> Self {
        Self::new(Status::Failed, reason.into())
    }

    /// A failure of a node whose handler may have succeeded.
    pub(crate) fn unknown(reason: impl Into<String>) -> Self {
        Self { is_interrupted: true, ..Self::failed(reason) }
    }

    pub(crate) fn skipped(reason: impl Into<String>) -> Self {
        Self::new(Status::Skipped, reason.into())
    }

    /// An ordinary response, which has no exit code.
    pub(crate) fn response(text: &str) -> Self {
        Self { output: text.to_owned(), ..Self::new(Status::Ok, String::new()) }
    }

    pub(crate) fn of(result: HandlerResult) -> Self {
        let HandlerResult { status, reason, exit_code, output, omitted_bytes, .. } = result;
        let status = match status {
            HandlerStatus::Ok => Status::Ok,
            HandlerStatus::Skipped => Status::Skipped,
            _ => Status::Failed,
        };
        let is_interrupted =
            status == Status::Failed && exit_code.is_none() && reason.starts_with("signal: ");
        Self { status, is_interrupted, reason, exit_code, output, omitted_bytes }
    }

    /// Turns an interrupted handler into a success. The output stays.
    pub(crate) fn succeed(&mut self) {
        self.status = Status::Ok;
    }

    /// Turns a success into a failure. The exit code and the output stay.
    pub(crate) fn fail(&mut self, reason: String) {
        self.status = Status::Failed;
        self.reason = reason;
    }
}

/// How much of a handler's output the text has. JSON has all of it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    /// All lines.
    Full,
    /// One line for a success, and the last lines of a failure.
    Brief,
}

/// Prints and counts the outcomes.
pub(crate) struct Report {
    detail: Detail,
    pub(crate) total: usize,
    ok: usize,
    pub(crate) failed: usize,
    skipped: usize,
}

impl Report {
    pub(crate) fn new(total: usize, detail: Detail) -> Self {
        Self { detail, total, ok: 0, failed: 0, skipped: 0 }
    }

    /// Counts a node and prints its record.
    pub(crate) fn print(&mut self, node: &Text, outcome: &Outcome, took: Duration, out: &mut Output) {
        let (count, status) = match outcome.status {
            Status::Ok => (&mut self.ok, "ok"),
            Status::Failed => (&mut self.failed, "failed"),
            Status::Skipped => (&mut self.skipped, "skipped"),
        };
        *count += 1;

        let seconds = took.as_millis() as f64 / 1e3;
        let start = format!("[{}/{}] {node} {status}", self.ok + self.failed + self.skipped, self.total);
        let text = self.text(&start, outcome, seconds, out.is_terminal);

        let mut document = json!({"node": node.to_string(), "status": status, "seconds": seconds});
        if outcome.status == Status::Ok {
            document["response"] = json!(outcome.output);
        } else {
            document["reason"] = json!(outcome.reason);
            if !outcome.output.is_empty() {
                document["output"] = json!(outcome.output);
            }
        }
        if let Some(code) = outcome.exit_code {
            document["exit_code"] = json!(code);
        }
        if outcome.omitted_bytes > 0 {
            document["omitted_bytes"] = json!(outcome.omitted_bytes);
        }
        out.record(text, &document);
    }

    pub(crate) fn print_totals(&self, out: &mut Output) {
        let Self { ok, failed, skipped, .. } = self;
        out.line_unless_json(format!("{ok} ok, {failed} failed, {skipped} skipped"));
    }

    /// Prints the totals. Fails if a node has failed, or if all were skipped.
    pub(crate) fn finish(&self, out: &mut Output) -> Result {
        self.print_totals(out);
        if self.ok + self.failed == 0 {
            return Err("Error: there is no member to query; see `serf members`".into());
        }
        exit_code(self.failed == 0)
    }

    fn text(&self, start: &str, outcome: &Outcome, seconds: f64, is_terminal: bool) -> String {
        let output = outcome.output.trim_end();
        let lines: Vec<&str> = output.lines().collect();

        let (summary, shown) = match (outcome.status, self.detail) {
            (Status::Ok, Detail::Full) if lines.len() > 1 || outcome.omitted_bytes > 0 => ("", lines.len()),
            (Status::Ok, Detail::Brief) if is_terminal => (lines.last().copied().unwrap_or_default(), 0),
            (Status::Ok, _) => (output, 0),
            (_, Detail::Full) => (outcome.reason.trim_end(), lines.len()),
            (_, Detail::Brief) => (outcome.reason.trim_end(), lines.len().min(FAILURE_LINES)),
        };

        let mut text = start.to_owned();
        if outcome.status == Status::Ok {
            text += &format!(" in {seconds:.1}s");
        }
        if summary.is_empty() && shown > 0 {
            text += ":";
        } else if !summary.is_empty() || !outcome.output.is_empty() {
            text += &format!(": {summary}");
        }
        text = escape_control(text);

        if shown > 0 && (shown < lines.len() || outcome.omitted_bytes > 0) {
            text += "\n    [earlier output is left out]";
        }
        for line in &lines[lines.len() - shown..] {
            let columns: Vec<_> = line.split('\t').map(escape_control).collect();
            text += &format!("\n    | {}", columns.join("\t"));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn success_has_one_line_unless_all_output_is_requested() {
        let outcome = Outcome::response("a\n\x1bb\n");
        let text = |detail, is_terminal| Report::new(1, detail).text("n ok", &outcome, 1.0, is_terminal);

        assert_eq!(text(Detail::Brief, false), r"n ok in 1.0s: a\n\x1bb");
        assert_eq!(text(Detail::Brief, true), r"n ok in 1.0s: \x1bb");
        assert_eq!(text(Detail::Full, false), "n ok in 1.0s:\n    | a\n    | \\x1bb");
    }
}
