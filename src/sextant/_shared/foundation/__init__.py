"""Domain-independent base: components, registry, lifecycle, clock, config, errors, logging, files, YAML and JSON.

Promises: nothing here depends on a network protocol or a product; every wait takes a Clock; file writes are atomic.
Does not: open sockets, read the environment implicitly, or start unowned tasks.
"""
