"""The drills and the benchmark of synchronous volumes."""
