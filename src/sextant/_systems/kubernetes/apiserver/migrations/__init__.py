"""Brings the objects that earlier releases stored into the current form. The list of steps is in ``steps``."""
