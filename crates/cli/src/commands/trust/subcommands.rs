//! The subcommands of `serf trust`, with their help texts.

use crate::command::Subcommand;

const SIGNED_VALUES: &str =
    "In JSON, `values` is the number of values that were signed, and `keys` lists the first 1,000.";

pub(super) const SUBCOMMANDS: &[Subcommand] = &[
    Subcommand {
        name: "init",
        synopsis: "Create the admin key and the first invitation",
        forms: &["NAME"],
        about: "Create the admin key, and invite the machine NAME with the role admin. Add -new to start a new \
            cluster. Without it, the invitation gets the encryption key of the running agent.\n\
            Keep a copy of the admin key somewhere safe, because you can't invite or revoke a machine without it.",
        flags: &["new", "join", "bind", "out"],
        failure: "The admin key or the output file already exists, or the cluster has an admin key.",
        examples: &[(
            "serf trust init -new ops-1 -out=ops-1.json",
            "Start a cluster. Run its first agent with that file.",
        )],
        ..Subcommand::PLAIN
    },
    Subcommand {
        name: "role",
        synopsis: "Create, change or delete a role",
        forms: &["NAME", "list"],
        about: "Create a role, or replace all of its rights. To keep the rights it already has, use -add. \
            `serf trust role list` shows the roles.\n\
            You can repeat each option that grants a right. A PATTERN is a name, or a prefix followed by *, which \
            you should quote for the shell. The built-in role admin has all rights.\n\
            Taking a right away only stops future writes, so existing values stay.",
        flags: &[
            "add", "delete", "service", "tag", "value", "event", "query", "maintain", "deploy", "dry-run",
        ],
        output: SIGNED_VALUES,
        failure: "The change needs -force, another admin changed the role at the same time, or the agent rejected it.",
        examples: &[
            (
                "serf trust role web -service=web -tag=role=web -value='status/web/*'",
                "Define a role for web servers.",
            ),
            ("serf trust role web -add -service=api", "Allow one more service."),
        ],
    },
    Subcommand {
        name: "list",
        synopsis: "Show roles, invitations and their members",
        about: "Show the roles, the invitations with the members that use them, and any members that are not verified.",
        examples: &[("serf trust list", "Show which member has which role.")],
        ..Subcommand::PLAIN
    },
    Subcommand {
        name: "collect",
        synopsis: "Forget old tombstones, and sign unsigned values",
        about: "Forget the tombstones of keys that were deleted longer ago than deletion_retention, and sign the \
            agent's values that lack a valid signature. No other key is affected, so members may be down.",
        output: "In JSON, `deletions` is the number of tombstones that were collected, `values` that of the values that were \
            signed, and `keys` lists the first 1,000 of those.",
        failure: "A member runs a release before 0.4, or the agent retains values that you should check first.",
        examples: &[("serf trust collect", "Make room for new keys.")],
        ..Subcommand::PLAIN
    },
    Subcommand {
        name: "adopt",
        synopsis: "Sign the values that a member has retained",
        forms: &["[NODE...]"],
        about: "When a writer loses its right, members keep the values they have already accepted. If the admin \
            missed some of those, other members can't receive them, and `serf status` says so.\n\
            This command signs the values and deletions that each NODE has retained, or those of the local agent. \
            It takes that member's word for them, so check the keys with -dry-run first. To discard a value \
            instead, overwrite or delete its key. The agent needs the role admin.",
        flags: &["dry-run"],
        output: SIGNED_VALUES,
        failure: "The member could not be reached, or the agent lacks the role admin.",
        examples: &[("serf trust adopt web-2 -dry-run", "List the keys that web-2 has retained.")],
    },
    Subcommand {
        name: "export",
        synopsis: "Back up roles, invitations and revocations",
        about: "Print the cluster's roles, invitations and revocations as JSON. They are signed and contain no \
            secret. Keep the file next to the backup from `serf kv export`.",
        examples: &[("serf trust export > trust.json", "Make a backup.")],
        ..Subcommand::PLAIN
    },
    Subcommand {
        name: "import",
        synopsis: "Restore roles, invitations and revocations",
        forms: &["FILE"],
        about: "Merge a file from `serf trust export` into the cluster. Newer roles and all revocations stay in \
            effect, so it is safe to import an old backup. You can run this on any member, without the admin key.",
        failure: "The file is damaged or belongs to another admin key, or a member did not confirm the import.",
        examples: &[("serf trust import trust.json", "Restore a backup.")],
        ..Subcommand::PLAIN
    },
];
