"""The drill of managers behind NAT."""
