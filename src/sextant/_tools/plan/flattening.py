"""Lists the scalars of a JSON value with their dotted paths. A list's items share its path."""

from collections.abc import Iterator


def flattened(value: object, path: str = "") -> Iterator[tuple[str, str]]:
    if isinstance(value, dict) and value:
        for key, item in value.items():
            yield from flattened(item, f"{path}.{key}" if path else key)
    elif isinstance(value, list) and value:
        for item in value:
            yield from flattened(item, path)
    else:
        yield path, "" if value in (None, {}, []) else str(value)
