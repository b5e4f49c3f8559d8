"""What all members of a process share: the library's thread, the clocks, and the handling of its end.

- The thread: ``loop_thread``, ``loading``, ``foreign_logs`` and ``gil/``.
- Clocks and randomness, which virtual time replaces: ``environment`` and ``clock``.
- The end of the process: ``sigterm`` and ``process_exit``.
- Processes in which no member should start: ``reloaders``.
"""
