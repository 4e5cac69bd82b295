"""Test helpers for schedulers and their plug-ins: node and pod objects, and a placement checker."""
