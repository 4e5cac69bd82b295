"""The HTTP client behind ``http_config``: credentials from files and OAuth2, TLS, proxies and redirects.

Used for scrapes, service discovery, Alertmanager and remote storage. Built on ``wire``.
"""
