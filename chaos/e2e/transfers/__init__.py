"""Copies of files into and out of volumes and tasks."""
