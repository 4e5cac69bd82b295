"""Shared networking for components, built on ``sextant.wire``: addresses, TLS, authentication and compression."""
