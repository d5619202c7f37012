"""The web UI's drill and benchmark, in Chromium."""
