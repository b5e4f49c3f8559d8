"""Messages between members: calls to one, calls to all, and published messages."""
