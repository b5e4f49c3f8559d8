"""One story under each tool that patches or embeds Python. `make hosts` runs it."""
