"""The gateway's rules, beside Traefik."""
