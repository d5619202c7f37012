"""Fenced tasks under lost quorums, frozen agents and partitions."""
