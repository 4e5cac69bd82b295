"""Configuration sources: a cluster, files, and the JWKS of token issuers."""
