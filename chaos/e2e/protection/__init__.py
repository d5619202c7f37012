"""Drills of volume moves, standby copies and backups in the test bed."""
