"""Test kits."""
