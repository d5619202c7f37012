"""The short drill of the default network, which is part of every `make test`."""
