"""Restarting a running cluster on newly installed code, and the way back."""
