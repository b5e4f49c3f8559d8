"""Recovery: how clusters are founded, find and rank each other, and become one (docs/internals/design.md)."""
