"""Signs an exporter's requests with tokens that it gets by the client credentials of OAuth 2."""
