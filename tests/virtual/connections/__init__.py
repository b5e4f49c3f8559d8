"""Real members in virtual time, on networks whose connections fail."""
