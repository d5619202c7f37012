"""The driver of run.sh: real applications go through the life of a Compose project."""
