"""Drills that keep an application serving in the test bed."""
