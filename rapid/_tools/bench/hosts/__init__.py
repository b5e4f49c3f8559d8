"""Runs benchmarks on the hosts of an Ansible inventory.

Ansible reads the inventory, copies the software and fetches the logs. During a run, the controller talks to
one worker on each host over an SSH session. The worker owns everything on its host, and removes it all when
that session ends or falls silent.
"""
