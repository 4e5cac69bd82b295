"""The Collector's ``confmap``: retrieves and merges configuration, expands ``${...}``, and decodes it into structs."""
