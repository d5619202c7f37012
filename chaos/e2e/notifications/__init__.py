"""Alerts and webhooks on real processes."""
