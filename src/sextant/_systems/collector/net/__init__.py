"""Shared networking for components, built on ``wire``: addresses, TLS, authentication and compression."""
