# Runs .ci/run on each push. The tests need Debian 12's packages, root and a Docker daemon in their own network namespace,
# so they run in a privileged container. macOS and Windows only get a short test with two agents.
name: ci
on:
  push:
  workflow_dispatch:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: rust:1.95-bookworm
      # `--init` reaps the daemons of the tests. Docker cannot keep its layers on the overlay of a container.
      options: --privileged --init --volume /var/lib/docker
    env:
      # The default socket belongs to the daemon of the runner.
      DOCKER_HOST: unix:///run/docker-of-the-tests.sock
    steps:
      - uses: actions/checkout@v5
        # .ci/released-program builds a release from the history.
        with: { fetch-depth: 0 }
      - uses: mamba-org/setup-micromamba@v2
        with: { init-shell: none, micromamba-binary-path: /usr/local/bin/micromamba }
      - name: Install what .ci/install expects
        run: |
          apt-get update -q
          apt-get install -y -q --no-install-recommends docker.io nodejs python3-venv
          rustup component add clippy rustfmt
          python3 -m venv /opt/python
          echo /opt/python/bin >>"$GITHUB_PATH"
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Start Docker
        run: |
          dockerd --host "$DOCKER_HOST" >/var/log/dockerd.log 2>&1 &
          timeout 60 sh -c 'until docker info; do sleep 1; done'
      - run: .ci/run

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
      - uses: actions/setup-python@v6
        with: { python-version: "3.11" }
      - run: rustup default 1.95
      - run: cargo build --locked -p serfdom-cli
      - run: python -u tests/integration/two_agents.py target/debug/${{ matrix.program }}
