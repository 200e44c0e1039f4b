# Builds the packages for a version tag, and attaches them to a draft release.
# NOT RUN: the project's tests only lint this workflow.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          command: check
          command-arguments: --config scripts/deny.toml advisories

  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # The binary needs at least the C library that it was built with.
    container: rust:1.100.1-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Install Python
        run: |
          micromamba create --yes --prefix /opt/python --channel conda-forge "python=$(cat .python-version)"
          echo /opt/python/bin >>"$GITHUB_PATH"
      - run: packaging/build
        env:
          DEB_MAINTAINER: ${{ vars.DEB_MAINTAINER }}
      - name: Install and try the package
        env:
          DEBIAN_FRONTEND: noninteractive
        run: |
          apt-get update
          apt-get install -y postgresql ./target/dist/*.deb
          test "$(surehook --version)" = "surehook ${GITHUB_REF_NAME#v}"
          surehook demo --once
      - uses: actions/upload-artifact@v5
        with:
          name: ${{ matrix.runner }}
          path: |
            target/dist/*.deb
            target/dist/*.tar.gz
          if-no-files-found: error

  release:
    needs: [advisories, build]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v6
        with:
          merge-multiple: true
      - name: Create a draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum surehook* >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes "See CHANGELOG.md." surehook* SHA256SUMS
