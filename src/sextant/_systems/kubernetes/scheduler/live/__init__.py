"""The running scheduler: informer caches, scheduling attempts, bindings and status updates."""
