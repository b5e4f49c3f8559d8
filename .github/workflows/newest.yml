# Tries the newest release of every dependency. If this passes, renew the lock: make lock OPTIONS=--upgrade
name: newest

on:
  schedule:
    - cron: "17 4 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          fetch-depth: 0 # the tests take earlier releases from the history
          persist-credentials: false
      - uses: actions/setup-python@e797f83bcb11b83ae66e0230d6156d7c80228e7c # v6.0.0
        with:
          python-version-file: .python-version
      - run: make lock OPTIONS=--upgrade PYTHON=python
      - run: git diff requirements.lock
      - run: make --keep-going demo test test-rest PYTHON=python
