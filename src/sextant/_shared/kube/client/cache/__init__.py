"""Client-side caches of API objects: reflector, FIFO, indexer, shared informer and lister.

A synced store equals the server's state at its ``resource_version`` and never goes back in time. Handlers get changes
in order as (old, new), including missed deletions, but may not see every intermediate state. Cached objects are shared:
never modify one. Upstream counterpart: client-go ``tools/cache``.
"""
