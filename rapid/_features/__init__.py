"""Features that are built on a member: shards, schedules, locks, messages and torchrun."""
