"""The ``bearertokenauth`` extension: bearer token authentication for servers and clients."""
