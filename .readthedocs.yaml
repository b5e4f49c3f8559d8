version: 2

build:
  os: ubuntu-24.04
  tools:
    python: "3.15"
  jobs:
    install:
      - python -m pip install --group docs
    build:
      html:
        - python -m mkdocs build --strict --site-dir "$READTHEDOCS_OUTPUT/html"
