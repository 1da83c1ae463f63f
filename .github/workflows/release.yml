# Builds and tests the files of a release. For a tag, it also publishes them. Each job can run again. See release/README.md.
name: release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read

jobs:
  tests:
    uses: ./.github/workflows/ci.yml

  # No cache here, so the published files come from the tagged source alone.
  linux:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v5
        # .ci/released-program builds the last release from the history.
        with: { fetch-depth: 0 }
      - name: Check that the tag names the version
        if: github.ref_type == 'tag'
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: rustup default 1.100
      - uses: mamba-org/setup-micromamba@v2
        with: { init-shell: none, micromamba-binary-path: /usr/local/bin/micromamba }
      - run: sudo env "PATH=$PATH" "RUSTUP_HOME=$HOME/.rustup" "CARGO_HOME=$HOME/.cargo" .ci/release
      - if: failure()
        run: sudo tar -czf logs.tar.gz --ignore-failed-read target/ci-logs target/test-logs
      - if: failure()
        uses: actions/upload-artifact@v4
        with: { name: logs-release, path: logs.tar.gz, overwrite: true }
      - uses: actions/upload-artifact@v4
        with: { name: files-linux, path: target/artifacts/serfdom-*, overwrite: true }

  macos:
    runs-on: macos-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
      - run: rustup default 1.100
      - run: release/build macos-arm64 macos-x86_64
      - run: python3 -u tests/integration/two_agents.py target/aarch64-apple-darwin/dist/serf
      - uses: actions/upload-artifact@v4
        with: { name: files-macos, path: target/artifacts/serfdom-*, overwrite: true }

  publish:
    if: github.ref_type == 'tag'
    needs: [tests, linux, macos]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions: { contents: write }
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v5
        with: { pattern: files-*, path: target/artifacts, merge-multiple: true }
      - run: release/publish "$GITHUB_REF_NAME" target/artifacts
        env: { GH_TOKEN: "${{ github.token }}" }

  # The site offers the downloads of one version: the latest release.
  site:
    needs: publish
    if: ${{ !contains(github.ref_name, '-') }}
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    permissions: { contents: read, pages: write, id-token: write }
    environment: github-pages
    concurrency: site
    env:
      GH_TOKEN: ${{ github.token }}
      # The artifact of a failed attempt stays, and the deployment rejects two with one name.
      ARTIFACT: site-${{ github.run_attempt }}
    steps:
      - uses: actions/checkout@v5
      - id: latest
        run: |
          tag=$(gh release view --json tagName --jq .tagName)
          echo "tag=$tag" >>"$GITHUB_OUTPUT"
      - uses: actions/configure-pages@v5
        id: pages
      - name: Build the site from the latest release
        uses: actions/checkout@v5
        with: { ref: "${{ steps.latest.outputs.tag }}" }
      - run: gh release download "$TAG" --dir target/artifacts
        env: { TAG: "${{ steps.latest.outputs.tag }}" }
      - run: cargo install --locked mdbook lychee && site/build "$URL"
        env: { URL: "${{ steps.pages.outputs.base_url }}" }
      - uses: actions/upload-pages-artifact@v4
        with: { name: "${{ env.ARTIFACT }}", path: target/site }
      - uses: actions/deploy-pages@v4
        with: { artifact_name: "${{ env.ARTIFACT }}" }
