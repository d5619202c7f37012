"""The drill that follows the README and the getting-started page."""
