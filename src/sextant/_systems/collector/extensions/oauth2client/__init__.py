"""The ``oauth2client`` extension, which authenticates exporters with the OAuth2 client credentials flow."""
