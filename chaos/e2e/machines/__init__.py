"""Drills on Debian machines with systemd, and on an emulated machine."""
