"""Small requests beside heavy ones, in several systems."""
