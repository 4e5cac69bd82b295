"""The extension ``oidc``."""
