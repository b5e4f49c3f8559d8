"""Recovery: how clusters find each other and become one, or replace a lost one (docs/internals/design.md)."""
