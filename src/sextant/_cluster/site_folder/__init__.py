"""The folders ``manifests/`` and ``images/`` of the data directory, from which a site starts without a login."""
