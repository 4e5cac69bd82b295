"""``develop.watch`` for a project of containers. Upstream counterpart: Compose's ``watch.go``."""
