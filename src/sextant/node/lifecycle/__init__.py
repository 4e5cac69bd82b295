"""Carrying a pod from admission to removal: its worker, and everything the worker starts, probes and reports."""
