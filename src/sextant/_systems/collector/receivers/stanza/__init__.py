"""Stanza: the splitting, parsing and operator pipeline shared by log receivers."""
