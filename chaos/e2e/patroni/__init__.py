"""The example of PostgreSQL under Patroni loses no row."""
