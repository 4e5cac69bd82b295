"""Test kits for scheduler plug-ins."""
