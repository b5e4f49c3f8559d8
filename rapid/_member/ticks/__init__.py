"""The ticks of schedules and their agreed records. Any member can list and reset them without running a
job."""
