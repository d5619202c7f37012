"""Benchmarks of Quorate beside Nomad, Docker Swarm and the bare engine."""
