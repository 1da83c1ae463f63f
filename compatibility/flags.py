"""States the flags of every command as facts."""

import re
from collections.abc import Iterator

from program import Program

# A value of each type. The first that a flag accepts is its kind.
SAMPLES = {"any text": "text", "a boolean": "true", "a duration": "2s", "a number": "3"}
# This flag ends each trial with an error, so that no command runs.
UNDEFINED = "-undefined-flag"


def observe(program: Program) -> Iterator[str]:
    usage = program.run("-h")
    for command in re.findall(r"(?m)^    (\S+)  ", usage.stdout + usage.stderr):
        yield f"serf {command}: is a command"
        for form, text in options(program.run("manual", command).stdout):
            name = re.split("[= ]", form)[0]
            for statement in [*kind(program, command, name), *described(form, text)]:
                yield f"serf {command} {name}: {statement}"

    for subcommand in re.findall(r"(?m)^### (.+)", program.run("manual", "-markup=markdown").stdout):
        yield f"serf {subcommand}: is a command"
    for flag in ["-v", "--version"]:
        if program.run(flag).stdout == program.run("version").stdout:
            yield f"serf {flag}: prints the version"


def options(manual_page: str) -> Iterator[tuple[str, str]]:
    """The form and the description of each flag. Unlike `-h`, the manual page has all flags in full."""
    section = manual_page.partition("\n.SH OPTIONS\n")[2].partition("\n.SH ")[0]
    plain = re.sub(r"\\f[BIR]|\\&", "", section).replace("\\-", "-").replace("\\*(Aq", "'")
    for entry in plain.split(".TP\n")[1:]:
        form, _, text = entry.partition("\n")
        yield form, " ".join(text.split())


def kind(program: Program, command: str, flag: str) -> Iterator[str]:
    for name, value in SAMPLES.items():
        if f"not defined: {UNDEFINED}\n" in program.run(command, f"{flag}={value}", UNDEFINED).stderr:
            yield f"accepts {name}"
            break

    # The error names the first undefined flag only if that is not taken as the value.
    error = program.run(command, flag, "-first-undefined-flag", UNDEFINED).stderr
    yield "is a switch" if "not defined: -first-undefined-flag\n" in error else "takes a value"


def described(form: str, text: str) -> Iterator[str]:
    """The manual pages come from the same table as the parser."""
    # A default of several words is a description, which may be reworded.
    default = re.search(r"Default: (\S+)\.(?: |$)", text)
    if default:
        yield f"has the default {default[1]}"
    elif form.endswith("=false"):
        yield "has the default true"
    if "Repeatable." in text:
        yield "is repeatable"
    if variable := re.search(r"Environment: (\w+)", text):
        yield f"has the variable {variable[1]}"
