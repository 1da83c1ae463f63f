# Runs .ci/run on each pull request and each push to main, in three jobs, so that a lint doesn't wait for the tests.
# The workflow `release` calls it for a tag.
# The tests need Debian 12's packages, root and a Docker daemon in their own network namespace, so they run in a privileged
# container. macOS and Windows only get a short test with two agents.
name: ci
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
  workflow_dispatch:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  run:
    name: ${{ matrix.job }}
    strategy:
      fail-fast: false
      matrix:
        # .ci/tests/test_steps.py checks that no step of .ci/run is missing here.
        include:
          - { job: lints, steps: install script-tests lints }
          - { job: rust-tests, steps: install test-build cargo-test protocol }
          - { job: black-box-tests, steps: install release-build released-program examples async-std pytest pytest-alone }
    runs-on: ubuntu-24.04
    # This is above the limit of .ci/run, so that the logs are uploaded.
    timeout-minutes: 100
    container:
      image: rust:1.100-bookworm
      # `--init` reaps the daemons of the tests. Docker cannot keep its layers on the overlay of a container.
      options: --privileged --init --volume /var/lib/docker
      # The default socket belongs to the daemon of the runner. A variable of the job would also reach the runner's own
      # `docker exec`, which starts each step.
      env:
        DOCKER_HOST: unix:///run/docker-of-the-tests.sock
    steps:
      - uses: actions/checkout@v5
        # .ci/released-program builds the last release from the history.
        with: { fetch-depth: 0 }
      - uses: actions/cache@v4
        with:
          # No `**` here: the runner computes the key again at the end, and may not read all of target/.
          key: ${{ matrix.job }}-rust-1.100-${{ hashFiles('Cargo.toml', 'Cargo.lock', 'examples/Cargo.lock', 'fuzz/Cargo.lock') }}
          restore-keys: ${{ matrix.job }}-rust-1.100-
          path: |
            /usr/local/cargo/registry
            target/debug
            target/examples
            target/fuzz
            target/probe
            target/release
            target/releases
            target/wasi
      - uses: mamba-org/setup-micromamba@v2
        with: { init-shell: none, micromamba-binary-path: /usr/local/bin/micromamba }
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Start Docker
        if: matrix.job == 'black-box-tests'
        run: |
          apt-get update -q
          apt-get install -y -q --no-install-recommends docker.io
          dockerd --host "$DOCKER_HOST" >/var/log/dockerd.log 2>&1 &
          timeout 60 sh -c 'until docker info; do sleep 1; done'
      - run: .ci/run
        env: { CI_STEPS: "${{ matrix.steps }}" }
      - name: Check the licences and advisories of the dependencies
        if: ${{ matrix.job == 'lints' && !cancelled() }}
        run: |
          micromamba create -q -y -p "$PWD/target/cargo-deny" -c conda-forge cargo-deny
          PATH=$PATH:$PWD/target/cargo-deny/bin .ci/dependencies
      - if: failure()
        run: tar -czf logs.tar.gz --ignore-failed-read target/ci-logs target/test-logs
      - if: failure()
        uses: actions/upload-artifact@v4
        with: { name: "logs-${{ matrix.job }}", path: logs.tar.gz, overwrite: true }

  two-agents:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { system: macos-latest, program: serf }
          - { system: windows-latest, program: serf.exe }
    runs-on: ${{ matrix.system }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
      - uses: actions/cache@v4
        with:
          key: two-agents-${{ matrix.system }}-rust-1.100-${{ hashFiles('Cargo.toml', 'Cargo.lock') }}
          restore-keys: two-agents-${{ matrix.system }}-rust-1.100-
          path: |
            ~/.cargo/registry
            target/debug
      - uses: actions/setup-python@v6
        with: { python-version: "3.11" }
      - run: rustup default 1.100
      - run: cargo build --locked -p serfdom-cli
      - run: python -u tests/integration/two_agents.py target/debug/${{ matrix.program }}
