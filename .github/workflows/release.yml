# Builds and tests the files of a release. For a tag, it also publishes them and the site. See release/README.md.
name: release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read

jobs:
  linux:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - name: Check that the tag names the version
        if: github.ref_type == 'tag'
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: rustup default 1.95
      - run: sudo env "PATH=$PATH" "RUSTUP_HOME=$HOME/.rustup" "CARGO_HOME=$HOME/.cargo" .ci/release
      - uses: actions/upload-artifact@v4
        with: { name: linux, path: target/artifacts/serfdom-* }

  macos:
    runs-on: macos-latest
    steps:
      - uses: actions/checkout@v5
      - run: rustup default 1.95
      - run: release/build macos-arm64 macos-x86_64
      - uses: actions/upload-artifact@v4
        with: { name: macos, path: target/artifacts/serfdom-* }

  publish:
    if: github.ref_type == 'tag'
    needs: [linux, macos]
    runs-on: ubuntu-24.04
    permissions: { contents: write, pages: write, id-token: write }
    environment: github-pages
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v5
        with: { path: target/artifacts, merge-multiple: true }
      - run: cd target/artifacts && sha256sum serfdom-* >SHA256SUMS
      - uses: actions/configure-pages@v5
        id: pages
      - run: cargo install --locked mdbook lychee && site/build "$URL"
        env: { URL: "${{ steps.pages.outputs.base_url }}" }
      - uses: actions/upload-pages-artifact@v4
        with: { path: target/site }
      - uses: actions/deploy-pages@v4
      - run: gh release create "$GITHUB_REF_NAME" --notes-file CHANGELOG.md target/artifacts/*
        env: { GH_TOKEN: "${{ github.token }}" }
