//! The subcommands of `serf services`, with their help texts.

use super::register;
use crate::command::Subcommand;

pub(super) const SUBCOMMANDS: &[Subcommand] = &[
    Subcommand {
        name: "list",
        synopsis: "List services, or the instances of one (the default)",
        forms: &["[NAME]"],
        about: "List all services in the cluster, or pass NAME to see the status of each instance of one. \
            You can leave out the word `list`, unless your service has the same name as a subcommand.",
        flags: &["tag", "local"],
        output: "With NAME, the JSON is a list of instances with the fields `name`, `id`, `node`, `addr`, \
            `port`, `weight`, `tags`, `meta`, `status`, `available` and `checks`. The status is the first \
            of these that applies: `failed`, `leaving`, `drained`, `failing`, `unreachable` or `passing`.\n\
            A terminal also shows the weights, unless they are all 1, and the versions of `serf deploy`. JSON has \
            those in `version`, with the stage of the deploy in `deploy`.\n\
            If the agent belongs to a site, each instance also includes its `site`. The text output then \
            ends with the groups that -local chooses from, and marks the one in use.",
        failure: "There is no service called NAME, or the agent could not be reached or rejected the \
            request.",
        examples: &[
            ("serf services list", "See how many instances of each service are available."),
            ("serf services list web", "Find out which instances are out of rotation, and why."),
        ],
    },
    Subcommand {
        name: "watch",
        synopsis: "Follow instances as they change",
        forms: &["[NAME]"],
        about: "Print the current instances and then their changes, until you press Ctrl-C. If an instance \
            changes several times in quick succession, you may only see its latest state.",
        flags: &["tag", "local"],
        output: "Each change takes one line. In JSON, the line contains the `instance` and an `event`, \
            which is `added`, `changed` or `removed`. A `synced` event marks the end of the initial list.",
        examples: &[("serf services watch web", "Follow a rolling deploy.")],
        ..Subcommand::PLAIN
    },
    Subcommand {
        name: "register",
        synopsis: "Register a service on this node",
        forms: &["-name=NAME -port=PORT", "FILE|-"],
        about: "Register a service on this node, replacing any registered service with the same ID.\n\
            Describe the service with flags, or pass a JSON file (- for standard input). The file can hold \
            one service, a list of them, or a configuration with a `services` key. Health checks that \
            `run` a command can only be defined in the agent's configuration.",
        flags: register::FLAGS,
        output: "The command prints one line per service, which in JSON contains its `id`. Warnings go to \
            standard error.",
        failure: "A service is invalid, or the agent could not be reached or rejected it. A file is \
            validated as a whole first, but if the agent then rejects one service, the earlier ones stay \
            registered.",
        examples: &[
            (
                "serf services register -name=web -port=80 -http=http://127.0.0.1/health",
                "Register a web server with a health check.",
            ),
            (
                "serf services register -name=jobs -port=9000 -ttl=30s -remove-after=10m",
                "Register a service that must run `serf services pass jobs` at least every 30 seconds.",
            ),
        ],
    },
    Subcommand {
        name: "deregister",
        synopsis: "Remove a registered service from this node",
        forms: &["ID"],
        about: "Remove a service that was registered on this node. Its ID is the same as its name, unless \
            you chose another. To take it out of rotation for a while instead, use `serf drain`.",
        output: "In JSON, the result contains the service's `id`.",
        failure: "No registered service has this ID, or the agent could not be reached or rejected the \
            request.",
        examples: &[("serf services deregister web", "Remove the service web from this node.")],
        ..Subcommand::PLAIN
    },
    Subcommand {
        name: "forget",
        synopsis: "Stop reporting a service that is gone for good",
        forms: &["NAME"],
        about: "Clear the problem service-gone on all members, and service-not-restored on this one. Use \
            it when a service has vanished without being deregistered, and you don't want it back. It \
            doesn't affect any running instance.",
        output: "In JSON, the result contains the service's `name`.",
        failure: "The agent could not be reached or rejected the request.",
        examples: &[("serf services forget jobs", "Accept that the last instance of jobs has gone.")],
        ..Subcommand::PLAIN
    },
    Subcommand {
        name: "minimum",
        synopsis: "Set how many instances of a service should be in rotation",
        forms: &["NAME [N]"],
        about: "Set the minimum of a service for the whole cluster, or leave out N to see it. 0 removes it.\n\
            With fewer available instances, `serf status` reports the error below-minimum. Deploys, drains and \
            weights refuse to go below it unless you add -allow-outage, but a machine can always take itself out.",
        output: "In JSON, the result contains the service's `name` and its `minimum`.",
        failure: "There is no service called NAME, or the agent could not be reached or rejected the request.",
        examples: &[("serf services minimum web 3", "Always keep three web servers in rotation.")],
        ..Subcommand::PLAIN
    },
    Subcommand {
        name: "pass",
        synopsis: "Report that a service with a TTL check is healthy",
        forms: &["ID"],
        about: "Report that a service on this node is healthy. A service with a TTL check has to do this \
            regularly, because it is taken out of rotation when the TTL runs out.",
        flags: &["check"],
        output: "In JSON, the result contains the service's `id`.",
        failure: "The service or its TTL check does not exist, or the agent could not be reached or \
            rejected the request.",
        examples: &[("serf services pass jobs", "Keep the service jobs in rotation.")],
    },
    Subcommand {
        name: "fail",
        synopsis: "Report that a service with a TTL check is unhealthy",
        forms: &["ID"],
        about: "Fail the TTL check of a service on this node, without waiting for the TTL to run out. The \
            service stays out of rotation until the next `serf services pass`.",
        flags: &["check", "note"],
        output: "In JSON, the result contains the service's `id`.",
        failure: "The service or its TTL check does not exist, or the agent could not be reached or \
            rejected the request.",
        examples: &[(
            "serf services fail jobs -note='no database'",
            "Take the service out of rotation, and say why.",
        )],
    },
    Subcommand {
        name: "weight",
        synopsis: "Shift traffic between instances",
        forms: &["ID WEIGHT", "NAME TAG=WEIGHT...", "NAME TAG=PERCENT%...", "-cluster NAME reset"],
        about: "Change how much traffic an instance gets, relative to the others. WEIGHT is a number from \
            0 to 65535, or `reset` to go back to the weight in the service's definition. A weight of 0 \
            drains the instance.\n\
            The first form changes one instance, on this node or each selected member. The second changes \
            every instance of the service NAME that has TAG, across the cluster. Each instance gets the \
            full weight, so a tag's share of the traffic also depends on how many instances have it.\n\
            The third form works out the weights for you. The available instances with TAG get that \
            percentage together, and all others share the rest in their current proportions. Weights \
            don't follow later changes, so run it again after you add or lose an instance.\n\
            The last form ends a canary. It resets every instance of NAME, except those with a weight of 0.",
        flags: &["node", "where", "cluster", "dry-run", "allow-outage"],
        output: "The command prints one line per instance, which in JSON contains `id`, `node` and \
            `weight`. Warnings go to standard error.\n\
            With tags, the resulting shares follow, for the cluster and for each site. In JSON, you only \
            get them for a percentage or a dry run, as lines with `site` and `shares`.",
        failure: "The service is unknown, a selected instance could not be changed, or the agent could not \
            be reached.",
        examples: &[
            ("serf services weight web green=10%", "Send a tenth of the traffic to the green instances."),
            (
                "serf services weight web blue=9 green=1",
                "Give each blue instance nine times the traffic of a green one.",
            ),
            ("serf services weight -node=web-2 web 0", "Stop sending traffic to one instance."),
        ],
    },
];
