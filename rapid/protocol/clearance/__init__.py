"""Whether a cluster may grant leases, given that another may exist (docs/internals/ownership.md)."""
