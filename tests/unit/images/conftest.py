from tests.support.registries import served

__all__ = ["served"]
