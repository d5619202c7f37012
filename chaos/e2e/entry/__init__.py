"""A site's way in outlives any machine: floating addresses, and DNS records that follow the gateways."""
