"""The drill of the packages and the installation page."""
