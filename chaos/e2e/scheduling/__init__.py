"""The scheduling drills and the soak, on loopback."""
