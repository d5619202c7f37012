"""DNS records and DNS-01, against real name servers."""
