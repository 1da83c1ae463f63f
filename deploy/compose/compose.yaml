# Three agents that join each other by the names of their services, in any order. README.md shows what to try.
x-serf: &serf
  # `release/build` makes this image. No registry has it.
  image: ${SERF_IMAGE:-localhost/serfdom}
  pull_policy: never
  # Docker restarts the agent after a crash, after `serf leave`, and after a restart of the machine, but not after
  # `docker compose stop`.
  restart: unless-stopped
  # Docker's 10 s could end the hand-over of the shared values.
  stop_grace_period: 1m
  # The settings of all agents. Flags below set what differs.
  volumes: ["./serf.json:/etc/serf/serf.json:ro"]
  networks: [gossip]
  # Checks more often than the image does by default.
  healthcheck: { test: ["CMD", "serf", "info"], interval: 2s, timeout: 5s, retries: 3 }
  # The agent writes only to its volume /var/lib/serf, and needs no privileges.
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  # A node is named after its host.
  one:
    <<: *serf
    hostname: one
    command: ["agent", "-config-dir=/etc/serf", "-retry-join=two", "-retry-join=three"]
  two:
    <<: *serf
    hostname: two
    command: ["agent", "-config-dir=/etc/serf", "-retry-join=one", "-retry-join=three"]
  three:
    <<: *serf
    hostname: three
    command: ["agent", "-config-dir=/etc/serf", "-retry-join=one", "-retry-join=two"]

networks:
  # Docker resolves the names of services only in networks that the file defines. If the agents have a second network,
  # select the shared one with -iface.
  gossip: {}
