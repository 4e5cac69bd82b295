"""OTTL's editors and converters, with one module per category."""
