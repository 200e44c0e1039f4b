# Runs the standard steps of ./test for each pull request, and every step once a week.
# NOT RUN: the project's tests only lint this workflow.
name: test

on:
  pull_request:
  # Pull requests can read only their own cache and that of the default branch.
  push:
    branches: [main]
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: test-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  select:
    runs-on: ubuntu-24.04
    outputs:
      steps: ${{ steps.select.outputs.steps }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: select
        run: |
          steps=--full
          case $GITHUB_EVENT_NAME in
          schedule | workflow_dispatch)
            listed=$(./test --list)
            steps="$steps ${listed##*long: }"
            ;;
          esac
          echo "steps=$(echo "$steps" | jq --raw-input --compact-output 'split(" ")')" >>"$GITHUB_OUTPUT"

  test:
    needs: select
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.select.outputs.steps) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # The tests install Debian's packages, mount file systems, and kill processes whose children an init must reap.
    container:
      image: rust:1.100.1-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          # The rolling upgrade builds the last release.
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory '*'
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Install Python
        run: |
          micromamba create --yes --prefix /opt/python --channel conda-forge "python=$(cat .python-version)"
          echo /opt/python/bin >>"$GITHUB_PATH"
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - if: matrix.step == 'interop-long'
        uses: actions/setup-go@v5
        with:
          go-version: "1.27"
          cache: false
      - if: matrix.step == 'interop-long'
        run: |
          micromamba create --yes --prefix /opt/java --channel conda-forge openjdk=25 maven
          echo /opt/java/bin >>"$GITHUB_PATH"
      - uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ matrix.step == '--full' }}
      - run: ./test "$STEP"
        env:
          STEP: ${{ matrix.step }}
