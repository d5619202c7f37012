"""Updates and failovers while a registry is slow, wrong or gone."""
