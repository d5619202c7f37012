"""Faults of managers, behind HAProxy and under a stock gRPC client."""
