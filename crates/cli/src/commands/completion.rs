//! `serf completion`: prints a completion script for a shell.

use serfdom_client::Text;

use crate::command::{Command, Failure, Result, Subcommand, failed};
use crate::commands::{COMMANDS, named};
use crate::connect::{block_on, connect_to_read};
use crate::flags::{Flag, Flags, Kind};
use crate::output::Output;

pub(crate) const COMMAND: Command = Command {
    name: "completion",
    synopsis: "Print a shell completion script",
    usage: "[options] SHELL",
    about: "Print a script that lets bash, zsh or fish complete commands, flags, their values and member \
        names. The member names come from the agent at `SERF_RPC_ADDR`.",
    flags: &[Flag::switch("words")
        .help("Print the completions for a partial command line. The scripts use this internally.")],
    connects: false,
    failure: "The shell is not supported. With -words, the shell should complete a file name.",
    examples: &[
        (
            "source <(serf completion bash)",
            "Enable completion in this bash session. Add the line to ~/.bashrc to keep it.",
        ),
        (
            "serf completion zsh > ~/.zfunc/_serf",
            "Install for zsh. ~/.zfunc must be in $fpath before compinit runs.",
        ),
        ("serf completion fish > ~/.config/fish/completions/serf.fish", "Install for fish."),
    ],
    run,
    ..Command::PLAIN
};

fn run(flags: &Flags, out: &mut Output) -> Result {
    if flags.is_on("words") {
        let line: Vec<_> = flags.arguments.iter().map(Text::to_string).collect();
        // With exit code 1, the scripts offer files instead.
        let words = candidates(&line, member_names).ok_or(Failure::Exit(1))?;
        words.iter().for_each(|(word, about)| out.line(format!("{word}\t{about}")));
        return Ok(());
    }
    let supported = SHELLS.map(|(name, _)| name).join(", ");
    let [shell] = &flags.arguments[..] else {
        return Err(Failure::Usage(format!("One shell must be specified: {supported}.")));
    };
    let script = SHELLS.iter().find(|(name, _)| shell == name);
    out.line(script.ok_or_else(|| format!("Unsupported shell '{shell}': use one of {supported}."))?.1);
    Ok(())
}

/// Empty if the agent is not reached. Names that a shell could misread are left out.
fn member_names() -> Vec<String> {
    let flags = Command::PLAIN.no_flags();
    let members = block_on(async { connect_to_read(&flags).await?.members().await.map_err(failed("Error")) });
    let names = members.iter().flatten().filter_map(|member| str::from_utf8(member.name.as_bytes()).ok());
    names.filter(|name| !name.contains(char::is_control)).map(String::from).collect()
}

/// Reads the file names of `compgen` and the candidates line by line, so names with spaces stay whole.
const BASH: &str = r#"# Completion of serf for bash. In ~/.bashrc: source <(serf completion bash)
_serf() {
    local current=${COMP_WORDS[COMP_CWORD]} format=%q words word
    COMPREPLY=()
    if ! words=$("${COMP_WORDS[0]/#\~/$HOME}" completion -words -- "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null </dev/null); then
        # An equals sign is a word of its own.
        words=$(compgen -f -- "${current#=}") format=%s
        compopt -o filenames 2>/dev/null
    fi
    while IFS= read -r word; do
        [[ $word ]] && COMPREPLY+=("$(printf "$format" "${word%%$'\t'*}")")
    done <<< "$words"
}
complete -F _serf serf"#;

const ZSH: &str = r#"#compdef serf
# Completion of serf for zsh. In a directory of $fpath: serf completion zsh > _serf
_serf() {
    local text
    if text=$(${~words[1]} completion -words -- "${(@Q)words[2,CURRENT]}" 2>/dev/null </dev/null); then
        local -a candidates=("${(@f)${${text//\\/\\\\}//:/\\:}}")
        candidates=("${(@)candidates/$'\t'/:}")
        [[ -n $text ]] && _describe argument candidates
    else
        compset -P '*='
        _files
    fi
}
if [[ $funcstack[1] == _serf ]]; then
    _serf "$@"
else
    compdef _serf serf
fi"#;

const FISH: &str = r#"# Completion of serf for fish: serf completion fish > ~/.config/fish/completions/serf.fish
function __serf
    set -l before (commandline -opc)
    set -l current (commandline -ct)
    $before[1] completion -words -- $before[2..] "$current" 2>/dev/null </dev/null
    or begin
        set -l flag (string match -r -- '^-[^=]*=' "$current")
        __fish_complete_path (string replace -- "$flag" '' "$current") | string replace -r -- '^' "$flag"
    end
end
complete -c serf -f -a '(__serf)'"#;

/// The names of the supported shells, and their scripts.
const SHELLS: [(&str, &str); 3] = [("bash", BASH), ("zsh", ZSH), ("fish", FISH)];

/// A word, and its description.
type Candidate = (String, &'static str);

/// The words that may complete the last word of a command line, which begins after `serf`. `None` stands for files.
fn candidates(line: &[String], members: impl FnOnce() -> Vec<String>) -> Option<Vec<Candidate>> {
    let Some((current, before)) = line.split_last() else { return Some(Vec::new()) };
    let Some(command) = before.first() else {
        return Some(matching(current, "", commands().chain([("help".into(), "Prints help")])));
    };
    if let [help, topic] = before
        && help == "help"
    {
        return Some(matching(current, "", named(topic).into_iter().flat_map(subcommands)));
    }
    let Ok(command) = named(command) else {
        return Some(matching(current, "", commands().filter(|_| command == "help")));
    };
    // bash passes `-name=value` as three words.
    let (flag, prefix, current) = match (before, current.split_once('=')) {
        ([.., flag, equals], _) if equals == "=" => (flag.as_str(), "", current.as_str()),
        ([.., flag], Some(("", ""))) => (flag.as_str(), "", ""),
        (_, Some((flag, value))) if flag.starts_with('-') => (flag, &current[..=flag.len()], value),
        ([.., previous], _) if !current.starts_with('-') => (previous.as_str(), "", current.as_str()),
        _ => ("", "", current.as_str()),
    };
    let name = flag.strip_prefix("--").or_else(|| flag.strip_prefix('-'));
    let flag = name.and_then(|name| command.flag(name)).filter(|flag| flag.kind != Kind::Switch);
    let subcommand = selected_subcommand(command, &before[1..]);
    if flag.is_none() && current.starts_with('-') {
        let dashes = if current.starts_with("--") { "--" } else { "-" };
        let flags = command.flags().filter(|&flag| subcommand.is_none_or(|it| command.allows(it, flag)));
        let flags = flags.map(|flag| (format!("{dashes}{}", flag.name), brief(flag)));
        return Some(matching(current, "", flags));
    }
    if flag.is_none() && !command.subcommands.is_empty() {
        return match subcommand {
            None => Some(matching(current, "", subcommands(command))),
            Some(subcommand) if subcommand.forms.iter().any(|form| form.starts_with("FILE")) => None,
            Some(_) => Some(Vec::new()),
        };
    }
    let mut arguments = command.usage.split(|c: char| !c.is_ascii_uppercase());
    let argument = arguments.find(|word| !word.is_empty()).unwrap_or(command.name);
    let (name, placeholder) = flag.map_or(("", argument), |flag| (flag.name, flag.value));
    Some(matching(current, prefix, values(name, placeholder, members)?))
}

fn commands() -> impl Iterator<Item = Candidate> {
    COMMANDS.iter().map(|command| (command.name.to_owned(), command.synopsis))
}

fn subcommands(command: &Command) -> impl Iterator<Item = Candidate> {
    command.subcommands.iter().map(|subcommand| (subcommand.name.to_owned(), subcommand.synopsis))
}

/// Any of the words may be the subcommand, because bash splits the values of flags at `=` and `:`.
fn selected_subcommand(command: &Command, words: &[String]) -> Option<&'static Subcommand> {
    words.iter().find_map(|word| command.subcommand(word))
}

/// The words that begin with `start`, each with `prefix` before it.
fn matching(start: &str, prefix: &str, words: impl IntoIterator<Item = Candidate>) -> Vec<Candidate> {
    let words = words.into_iter().filter(|(word, _)| word.starts_with(start));
    words.map(|(word, about)| (format!("{prefix}{word}"), about)).collect()
}

/// The values of a flag or an argument, chosen by the name of the flag and the placeholder in help texts. `None`
/// stands for files.
fn values(flag: &str, placeholder: &str, members: impl FnOnce() -> Vec<String>) -> Option<Vec<Candidate>> {
    let words: &[&str] = match (flag, placeholder) {
        ("log-format" | "format", _) => &["text", "json"],
        ("markup", _) => &["roff", "markdown"],
        ("status", _) => &["alive", "leaving", "left", "failed"],
        (_, "LEVEL") => &["trace", "debug", "info", "warn", "err"],
        (_, "PROFILE") => &["lan", "wan", "local", "fast"],
        (_, "SHELL") => &["bash", "zsh", "fish"],
        (_, "drain") => &["on", "off"],
        (_, "NODE") => return Some(members().into_iter().map(|name| (name, "")).collect()),
        (_, "COMMAND") => return Some(commands().collect()),
        (_, "PATH" | "DIR" | "FILE") => return None,
        _ => &[],
    };
    Some(words.iter().map(|&word| (word.to_owned(), "")).collect())
}

/// The first sentence of a flag's help.
fn brief(flag: Flag) -> &'static str {
    let end = flag.help.find(". ").or_else(|| flag.help.rfind('.'));
    end.map_or(flag.help, |end| &flag.help[..end])
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::process::{Command as Process, Stdio};

    use super::*;

    #[test]
    fn completed_words_appear_in_help_of_flag() {
        let mut seen = 0;
        for flag in COMMANDS.iter().flat_map(|command| command.flags()) {
            for (word, _) in values(flag.name, flag.value, Vec::new).unwrap_or_default() {
                seen += 1;
                assert!(flag.help.contains(&word), "-{}: {word}", flag.name);
            }
        }
        assert!(seen > 10);
    }

    #[test]
    fn commands_flags_and_values_are_completed() {
        for (line, wanted) in [
            (&["mem"][..], Some(&["members"][..])),
            (&["he"], Some(&["help"])),
            (&["help", "vers"], Some(&["version"])),
            (&["nosuch", ""], Some(&[])),
            (&["members", "-de"], Some(&["-detailed"])),
            (&["members", "--de"], Some(&["--detailed"])),
            (&["members", "-format", "=", "j"], Some(&["json"])),
            (&["members", "-format", "="], Some(&["text", "json"])),
            (&["members", "-format=j"], Some(&["-format=json"])),
            (&["members", "--format", "t"], Some(&["text"])),
            (&["members", "-detailed", "-sta"], Some(&["-status"])),
            (&["agent", "-profile", "l"], Some(&["lan", "local"])),
            (&["agent", "-config-file", ""], None),
            (&["agent", "-config-file=x"], None),
            (&["completion", ""], Some(&["bash", "zsh", "fish"])),
            (&["kv", "-format=json", "ex"], Some(&["export"])),
            (&["kv", "get", "ex"], Some(&[])),
            (&["kv", "import", ""], None),
            (&["kv", "-f"], Some(&["-file", "-flags", "-force", "-format"])),
            (&["kv", "get", "-f"], Some(&["-format"])),
            (&["help", "kv", "p"], Some(&["put"])),
            (&["services", "de"], Some(&["deregister"])),
            (&["services", "register", ""], None),
            (&["force-leave", "o"], Some(&["one"])),
            (&["rtt", "one", "t"], Some(&["two words"])),
            (&["event", "-rpc-auth", ""], Some(&[])),
        ] {
            let line: Vec<_> = line.iter().map(|&word| word.to_owned()).collect();
            let found = candidates(&line, || vec!["one".into(), "two words".into()]);
            let found: Option<Vec<_>> = found.map(|found| found.into_iter().map(|(word, _)| word).collect());
            assert_eq!(
                found,
                wanted.map(|words| words.iter().map(|&word| word.into()).collect()),
                "{line:?}"
            );
        }
    }

    #[test]
    fn scripts_have_valid_syntax() {
        for (shell, script) in SHELLS {
            let child = Process::new(shell)
                .arg(if shell == "fish" { "--no-execute" } else { "-n" })
                .stdin(Stdio::piped())
                .stderr(Stdio::piped())
                .spawn();
            let Ok(mut child) = child else {
                serfdom_testing::skip(&format!("{shell} is not installed"));
                continue;
            };
            child.stdin.take().expect("a pipe").write_all(script.as_bytes()).expect("written");
            let out = child.wait_with_output().expect("an exit code");
            assert!(out.status.success() && out.stderr.is_empty(), "{shell}: {out:?}");
        }
    }

    #[test]
    fn bash_quotes_names() {
        let run = "serf() { printf 'two words\\tx\\n$(rm)`x`\\t\\n'; }
            COMP_WORDS=(serf rtt '') COMP_CWORD=2; _serf; printf '%s\\n' \"${COMPREPLY[@]}\"";
        let Ok(out) = Process::new("bash").args(["--norc", "-c", &format!("{BASH}\n{run}")]).output() else {
            return serfdom_testing::skip("bash is not installed");
        };
        assert_eq!(String::from_utf8_lossy(&out.stdout), "two\\ words\n\\$\\(rm\\)\\`x\\`\n");
    }
}
