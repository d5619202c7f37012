//! Reads and changes the records of a DNS zone, by RFC 2136 or a provider's API.
