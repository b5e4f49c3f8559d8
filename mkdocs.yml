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
  features: [navigation.sections, toc.follow, content.code.copy]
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
  - Home: index.md
  - tutorial.md
  - concepts.md
  - limits.md
  - Embed a member:
      - guides/membership.md
      - guides/applications.md
      - guides/grpc.md
      - guides/fastapi.md
      - guides/aiohttp.md
      - guides/threads.md
      - guides/workers.md
      - guides/development.md
      - guides/testing.md
      - guides/random-faults.md
  - Divide work:
      - guides/hash-rings.md
      - guides/changing-list.md
      - guides/leaders-and-shards.md
      - guides/shard-state.md
      - guides/stopping-work.md
      - guides/fencing.md
      - guides/run-once.md
      - guides/run-command.md
      - guides/locks.md
      - guides/messages.md
      - guides/placement.md
      - guides/placement-policies.md
      - guides/torchrun.md
  - Run:
      - operations/operating.md
      - operations/deploy.md
      - operations/containers.md
      - operations/witness.md
      - operations/discovery.md
      - operations/recovery.md
      - operations/monitoring.md
      - operations/timing.md
      - operations/busy.md
      - operations/status.md
      - operations/health.md
      - operations/tls.md
      - operations/agent.md
      - upgrading.md
      - upgrading-older.md
  - Reference:
      - glossary.md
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
      - internals/member-details.md
      - internals/work-details.md
      - internals/operations-details.md
  - How it works:
      - internals/design.md
      - internals/ownership.md
      - internals/lock-proof.md
      - internals/verification.md
      - internals/assumptions.md
      - internals/performance.md
      - internals/benchmarking.md
  - Project:
      - CONTRIBUTING.md
      - SECURITY.md
      - CHANGELOG.md
