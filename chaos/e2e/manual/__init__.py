"""The drill that follows the README and the two tutorial pages of the manual."""
