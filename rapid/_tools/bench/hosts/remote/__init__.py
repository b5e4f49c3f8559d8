"""The code that runs on a host.

The controller sends these modules as text before anything is installed. They may import only the standard
library and the modules in ``rapid._tools.bench.hosts.link.WORKER_MODULES``.
"""
