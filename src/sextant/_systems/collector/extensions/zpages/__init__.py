"""The ``zpages`` extension: debug pages about the running collector."""
