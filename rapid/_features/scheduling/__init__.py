"""The block ``rapid.schedule``: a singleton that claims each tick in the record, and runs its job."""
