"""Earlier releases' way to import dataclasses sooner on Python 3.11 and 3.12."""


def defer_dataclass_methods() -> None:
    """Do nothing, as it always has on Python 3.13 and later, which compile a dataclass's methods in one piece."""
