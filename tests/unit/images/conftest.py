from registries import served

__all__ = ["served"]
