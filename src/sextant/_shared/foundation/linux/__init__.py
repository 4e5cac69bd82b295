"""Interfaces of the Linux kernel."""
