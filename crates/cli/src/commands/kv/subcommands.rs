//! The subcommands of `serf kv`, with their help texts.

use crate::command::Subcommand;

pub(super) const SUBCOMMANDS: &[Subcommand] = &[
    Subcommand {
        name: "put",
        synopsis: "Set a value",
        forms: &["KEY VALUE", "KEY -", "KEY -file=PATH"],
        about: "Set a key to a value of up to 64 KiB. Pass - as the value to read it from standard input. \
            The value is stored byte for byte, including the newline that `echo` adds.\n\
            The command returns once two members have the write on disk. With only one or two data \
            directories in the cluster, one can be enough.\n\
            If the key or the value might begin with a dash or `@`, put `--` in front of the key.",
        flags: &["file", "flags", "copies"],
        failure: "The write exceeds a limit, is not allowed or reached too few members, or the agent could \
            not be reached. A write that times out has still happened.",
        examples: &[
            ("serf kv put flags/dark-mode on", "Set a value on all members."),
            (
                "serf kv put -copies=3 tls/ca.pem -file=ca.pem",
                "Store a file, and wait until three members have it.",
            ),
        ],
        ..Subcommand::PLAIN
    },
    Subcommand {
        name: "get",
        synopsis: "Print a value",
        forms: &["KEY"],
        about: "Print the value of a key from the local agent's copy of the store.",
        output: "When you pipe or redirect the output, you get exactly the bytes of the value. A terminal \
            also shows who wrote it and when.\n\
            In JSON, text is in `value` and binary data is in `value_base64`, alongside `writer` and \
            `time`.",
        failure: "The key does not exist, or the agent could not be reached or has not caught up with its \
            cluster yet.",
        examples: &[("serf kv get flags/dark-mode", "Print a value.")],
        ..Subcommand::PLAIN
    },
    Subcommand {
        name: "delete",
        synopsis: "Delete a key, or all keys under a prefix",
        forms: &["KEY", "-prefix PREFIX", "-all"],
        about: "Delete keys on all members. Deleting a key that does not exist is not an error. If you \
            delete something by mistake, `serf kv revert` can bring it back. The versions and minimums of \
            services stay, unless you name their key or the prefix _serf_service/.",
        flags: &["copies", "prefix", "all", "dry-run"],
        failure: "The deletion was rejected or reached too few members, or the agent could not be reached.",
        examples: &[
            ("serf kv delete flags/dark-mode", "Delete one key."),
            ("serf kv delete -dry-run -prefix flags/", "See which keys would be deleted under flags/."),
        ],
        ..Subcommand::PLAIN
    },
    Subcommand {
        name: "list",
        synopsis: "List keys and their values",
        forms: &["[PREFIX]"],
        about: "List all keys and their values, or only the keys that begin with PREFIX.",
        output: "In a pipe, each line holds a key, a tab and the value. Backslashes, control characters \
            and invalid UTF-8 are escaped. A terminal also shows who wrote each value and when.\n\
            The JSON has the same `values` as `serf kv export`, with `writer` and `time` added.",
        failure: "The agent could not be reached, or has not caught up with its cluster yet.",
        examples: &[("serf kv list flags/", "List the keys that begin with flags/.")],
        ..Subcommand::PLAIN
    },
    Subcommand {
        name: "watch",
        synopsis: "Follow changes as they happen",
        forms: &["[PREFIX]"],
        about: "Print the current values and then their changes, until you press Ctrl-C. Pass PREFIX to \
            follow only the keys that begin with it.",
        output: "Each line holds `put` or `delete`, the key, and any value, separated by tabs. \
            Backslashes, control characters and invalid UTF-8 are escaped.\n\
            In JSON, each line is one object, and a deleted key is marked with `\"deleted\": true`.",
        failure: "The agent stopped or could not be reached. Ctrl-C exits with 0.",
        examples: &[("serf kv watch flags/", "Follow the keys that begin with flags/.")],
        ..Subcommand::PLAIN
    },
    Subcommand {
        name: "export",
        synopsis: "Back up values as JSON",
        forms: &["[PREFIX]"],
        about: "Print a backup of all values, or of the keys that begin with PREFIX. You can restore it \
            with `serf kv import`. Only replace your last backup if the exit code is 0.",
        flags: &["data-dir"],
        output: "The output is always JSON, with one object per key in `values`. Text is in `value`, and \
            binary data is in `value_base64`. With PREFIX, it also has `format` and `prefix`.",
        failure: "The agent could not be reached, has not caught up with its cluster, or differs from its peers. \
            With -data-dir, the directory is damaged, cut off or incomplete. Any values that could be read are still \
            printed.",
        examples: &[
            ("serf kv export > values.json", "Back up all values."),
            ("serf kv export -data-dir=/var/lib/serf > values.json", "Do the same without a running agent."),
        ],
    },
    Subcommand {
        name: "import",
        synopsis: "Restore values from a backup",
        forms: &["FILE|- [PREFIX]"],
        about: "Restore values from a file written by `serf kv export` or `consul kv export`. Pass - to \
            read standard input, and PREFIX to restore only the keys that begin with it. Nothing is \
            deleted unless you add -replace. The versions and minimums of services are only restored into an empty \
            store, or with the PREFIX _serf_service/.\n\
            The whole file is validated before anything is written, but the import is not atomic. If it \
            fails halfway, run it again.",
        flags: &["replace", "copies", "dry-run"],
        failure: "The file is invalid, a write was rejected or reached too few members, or the agent could \
            not be reached.",
        examples: &[
            ("serf kv import -replace -dry-run values.json", "See how the cluster differs from the file."),
            ("serf kv import values.json", "Restore the values in the file."),
        ],
        ..Subcommand::PLAIN
    },
    Subcommand {
        name: "history",
        synopsis: "List the recent versions of a key",
        forms: &["KEY"],
        about: "List the recent versions of a key, and who wrote them. Version 0 is always the current \
            one. An agent only knows the versions that it has seen, so if one is missing, try another \
            member.",
        failure: "The agent knows no version of the key, or could not be reached.",
        examples: &[("serf kv history flags/dark-mode", "Find out who changed a value.")],
        ..Subcommand::PLAIN
    },
    Subcommand {
        name: "revert",
        synopsis: "Undo a change or a deletion",
        forms: &["KEY", "-prefix PREFIX", "-all"],
        about: "Roll a key back to the most recent version that differs from the current one. The rollback \
            is itself a write, so a second revert would bring the bad value back. That is refused, unless \
            you name the version with -to.\n\
            If this agent has created the key, and nobody has written it since, the command deletes it instead.\n\
            With -prefix or -all, bring back the keys that the latest deletion removed.",
        flags: &["to", "prefix", "all", "since", "copies", "dry-run"],
        failure: "There is nothing to go back to, the write was rejected or reached too few members, or \
            the agent could not be reached or has not caught up yet.",
        examples: &[
            ("serf kv revert flags/dark-mode", "Go back to the previous version."),
            (
                "serf kv revert -prefix flags/ -since=10m",
                "Bring back everything deleted under flags/ in the last ten minutes.",
            ),
        ],
        ..Subcommand::PLAIN
    },
    Subcommand {
        name: "status",
        synopsis: "Check the health of the store",
        about: "Show whether this agent has caught up with its cluster, how full the store is, and how to \
            fix any problems.",
        output: "The problems that it lists do not affect the exit code. For monitoring, use `serf status`.",
        examples: &[("serf kv status", "Find out why reads or writes fail.")],
        ..Subcommand::PLAIN
    },
    Subcommand {
        name: "accept",
        synopsis: "Stop waiting for members that are gone",
        about: "Stop waiting for members and seeds that do not answer, and treat this agent's values as \
            the cluster's, even if they are out of date.\n\
            Only use this when those members are gone for good. All agents stop counting them, so a later \
            key rotation may lock out those without an invitation.",
        examples: &[("serf kv accept", "Carry on after losing most of the cluster.")],
        ..Subcommand::PLAIN
    },
    Subcommand {
        name: "merge",
        synopsis: "Combine the values of two clusters",
        about: "Combine the values of two clusters that have been joined. Both keep all keys, and the last \
            write to each key wins. You cannot undo this.\n\
            To keep only one cluster's values, use `serf kv discard` instead.",
        examples: &[("serf kv merge", "Keep the values of both clusters.")],
        ..Subcommand::PLAIN
    },
    Subcommand {
        name: "discard",
        synopsis: "Replace this cluster's values with another's",
        about: "After two clusters have been joined, replace the values of this agent's cluster with the \
            other one's. Run it on a member of the cluster whose values you don't need. Each node saves its old values as \
            dropped-values-N.json in its data directory.\n\
            To keep the values of both clusters, use `serf kv merge` instead.",
        flags: &["force"],
        examples: &[("serf kv discard", "Switch to the other cluster's values.")],
        ..Subcommand::PLAIN
    },
    Subcommand {
        name: "forget",
        synopsis: "Clear out old tombstones",
        about: "Clear out the tombstones of old deletions now, without waiting for a majority. If you use \
            invitations, run `serf trust collect` instead.\n\
            Only ever use this on one side of a partition. Members on the other side may lose writes, \
            which they move to dropped-values-N.json in their data directories when they return.",
        examples: &[("serf kv forget", "Make room for new keys while most members are down.")],
        ..Subcommand::PLAIN
    },
];
