"""Checks of single objects, and analysis of how they fit together. Upstream counterpart: Galley."""
