# Three copies of src/main.rs. ./up builds the image and starts them.
x-hello: &hello
  image: localhost/serfdom-hello
  pull_policy: never

# Each copy has the other two as its seeds, so they can start in any order, and any of them can return at a new address.
services:
  one:
    <<: *hello
    environment: { SERF_NODE_NAME: one, SERF_RETRY_JOIN: "two,three" }
  two:
    <<: *hello
    environment: { SERF_NODE_NAME: two, SERF_RETRY_JOIN: "one,three" }
  three:
    <<: *hello
    environment: { SERF_NODE_NAME: three, SERF_RETRY_JOIN: "one,two" }
