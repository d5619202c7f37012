"""Real applications go through the life of a Compose project."""
