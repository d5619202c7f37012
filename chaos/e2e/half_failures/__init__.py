"""Managers that fail by halves, and the mistakes of operators."""
