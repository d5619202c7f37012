"""The `survival` drill."""
