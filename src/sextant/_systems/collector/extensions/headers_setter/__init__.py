"""The extension ``headers_setter``."""
