"""Provenance of finished runs, signed and stored beside the images that they report."""
