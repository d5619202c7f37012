"""Machines with a kernel of their own: User-Mode Linux with Docker, Quorate and DRBD."""
