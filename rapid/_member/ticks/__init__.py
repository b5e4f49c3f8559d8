"""The ticks of schedules and their agreed records, which a member lists and resets without running any."""
