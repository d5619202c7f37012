"""The overlay network's drill and benchmarks."""
