"""One-off commands and forwarded ports on real processes."""
