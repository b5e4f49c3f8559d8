# For a tag vX.Y.Z, runs all checks and publishes the package that they built. PyPI trusts this workflow and the
# environment `pypi` (https://docs.pypi.org/trusted-publishers/), so no password is necessary.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

concurrency:
  group: release-${{ github.ref }}
  cancel-in-progress: false

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - uses: actions/setup-python@e797f83bcb11b83ae66e0230d6156d7c80228e7c # v6.0.0
        with:
          python-version-file: .python-version
      - run: python3 -m scripts.release.tag "$GITHUB_REF_NAME"

  checks:
    needs: version
    uses: ./.github/workflows/checks.yml

  nightly:
    needs: version
    uses: ./.github/workflows/nightly.yml

  publish:
    needs: [checks, nightly]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    environment:
      name: pypi
      url: https://pypi.org/project/rapid-membership/
    permissions:
      id-token: write # identifies this workflow to PyPI
    steps:
      - uses: actions/download-artifact@634f93cb2916e3fdff6788551b99b062d0335ce0 # v5.0.0
        with:
          name: dist
          path: dist/
      - uses: pypa/gh-action-pypi-publish@ed0c53931b1dc9bd32cbe73a98c7f6766f8a527e # v1.13.0
