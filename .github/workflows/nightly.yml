# Runs .ci/nightly, and the tests on the other systems.
name: nightly

on:
  schedule:
    - cron: "43 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  all:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          fetch-depth: 0 # the tests take earlier releases from the history
          persist-credentials: false
      - uses: actions/setup-python@e797f83bcb11b83ae66e0230d6156d7c80228e7c # v6.0.0
        with:
          python-version-file: .python-version
      # as root, so that it can install servers and create network namespaces
      - run: sudo PYTHON="$pythonLocation/bin/python" .ci/nightly

  other-systems:
    runs-on: ${{ matrix.system }}
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        system: [windows-2025, macos-15]
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - uses: actions/setup-python@e797f83bcb11b83ae66e0230d6156d7c80228e7c # v6.0.0
        with:
          python-version-file: .python-version
      # the README's commands for a machine without make
      - run: python -m pip install --editable ".[all]" --group dev
        env:
          PIP_CONSTRAINT: requirements.lock
      - run: rapid demo --nodes 30 --kill 5
      - run: python -m pytest --part=everyday --part=library
