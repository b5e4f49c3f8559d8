site_name: rapid-membership
site_description: Cluster membership for Python that does not flap
docs_dir: docs
site_dir: build/site
use_directory_urls: false
exclude_docs: |
  *.py
  /generate/
  __pycache__/

theme:
  name: material
  # nothing is fetched from elsewhere, neither when the pages are built nor when they are read
  font: false
  features: [navigation.tabs, navigation.sections, toc.follow, content.code.copy]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: indigo
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: indigo

extra_css: [site.css]

plugins: [search, offline]
extra:
  # without a script of this name, the offline plugin would make each page load one from the internet
  polyfills: [iframe-worker.js]

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

markdown_extensions:
  - sane_lists
  - tables
  - toc: {permalink: true}
  - pymdownx.highlight: {use_pygments: true}
  - pymdownx.superfences

hooks: [docs/generate/site.py]

nav:
  - Start:
      - Home: index.md
      - contents.md
      - tutorial.md
      - concepts.md
      - limits.md
      - internals/performance.md
      - internals/benchmarking.md
  - Guides:
      - Embed a member:
          - guides/membership.md
          - guides/applications.md
          - guides/fastapi.md
          - guides/threads.md
          - guides/grpc.md
          - guides/messages.md
          - guides/testing.md
      - Divide work:
          - guides/hash-rings.md
          - guides/leaders-and-shards.md
          - guides/fencing.md
          - guides/run-once.md
          - guides/locks.md
          - guides/placement.md
          - guides/torchrun.md
  - Operations:
      - operations/operating.md
      - operations/discovery.md
      - operations/containers.md
      - operations/tls.md
      - operations/timing.md
      - operations/health.md
      - operations/monitoring.md
      - operations/agent.md
      - operations/status.md
      - upgrading.md
      - CHANGELOG.md
  - Reference:
      - Python API:
          - Index: reference/api.md
          - rapid: reference/api/rapid.md
          - rapid.blocking: reference/api/rapid.blocking.md
          - rapid.discovery: reference/api/rapid.discovery.md
          - rapid.testing: reference/api/rapid.testing.md
          - rapid.admin: reference/api/rapid.admin.md
          - rapid.declarative: reference/api/rapid.declarative.md
          - rapid.durations: reference/api/rapid.durations.md
          - rapid.simulation: reference/api/rapid.simulation.md
          - rapid.integrations: reference/api/rapid.integrations.md
          - rapid.integrations.asgi: reference/api/rapid.integrations.asgi.md
          - rapid.integrations.channels: reference/api/rapid.integrations.channels.md
          - rapid.integrations.fastapi: reference/api/rapid.integrations.fastapi.md
          - rapid.integrations.grpc_channel: reference/api/rapid.integrations.grpc_channel.md
          - rapid.integrations.health: reference/api/rapid.integrations.health.md
          - rapid.integrations.opentelemetry: reference/api/rapid.integrations.opentelemetry.md
          - rapid.integrations.prometheus: reference/api/rapid.integrations.prometheus.md
          - rapid.integrations.socketio: reference/api/rapid.integrations.socketio.md
      - Command line: reference/cli.md
      - Metrics and log events: reference/telemetry.md
      - reference/formats.md
      - reference/compatibility.md
      - reference/stops.md
      - reference/placement.md
      - reference/torchrun.md
      - glossary.md
  - For maintainers:
      - internals/design.md
      - internals/ownership.md
      - internals/lock-proof.md
      - internals/verification.md
      - internals/assumptions.md
      - CONTRIBUTING.md
      - SECURITY.md
