"""A Kubernetes cluster on one machine: the real control plane, and stand-ins for the parts on a node."""
