"""Finds addresses: the seeds of a member, and its own. :mod:`rapid.discovery` is the public side.

- Asking a provider at each attempt to join: ``seeds``.
- Providers: ``srv_records``, ``seed_command`` and ``kubernetes/``.
- A witness's list of replicas: ``witness`` and ``listed_names``.
- Seeds in a directory: ``directory``, ``directory_proofs`` and ``presence``.
- The member's own address: ``advertise`` and ``own_host``.
"""
