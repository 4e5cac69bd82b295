"""Requests as Prometheus' settings want them: credentials from files and token servers, TLS, proxies, redirects.

Scrapes, discovery, Alertmanagers and remote storages go through here, over ``sextant.wire``.
"""
