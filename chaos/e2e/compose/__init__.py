"""Runs scenarios under Docker Compose and Quorate, and compares what the containers observe."""
