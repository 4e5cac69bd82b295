"""The ``basicauth`` extension: HTTP basic authentication for servers and clients."""
