"""Marks the services whose workloads a takeover has stopped, until their containers start. See docs/format/docker.md.

A takeover may fail or be interrupted in between. The marks tell the next command which services to start again.
"""

from collections.abc import Collection
from pathlib import Path

from sextant._cluster.layout import Layout
from sextant._shared.foundation.files import presence

_SUFFIX = ".ran"


def read(layout: Layout, place: tuple[str, str]) -> list[str]:
    return [mark.name.removesuffix(_SUFFIX) for mark in presence.entries(_folder(layout, place), f"*{_SUFFIX}")]


def add(layout: Layout, place: tuple[str, str], services: Collection[str]) -> None:
    from sextant._shared.foundation.files.atomic import fsync_dir, make_dir

    folder = _folder(layout, place)
    make_dir(folder)
    for service in services:
        (folder / f"{service}{_SUFFIX}").touch()
    fsync_dir(folder)


def remove(layout: Layout, place: tuple[str, str], services: Collection[str] = ()) -> None:
    """Remove the marks of the ``services``, or else all."""
    for service in read(layout, place):
        if service in services or not services:
            (_folder(layout, place) / f"{service}{_SUFFIX}").unlink(missing_ok=True)


def _folder(layout: Layout, place: tuple[str, str]) -> Path:
    name, namespace = place
    return layout.root / "former-services" / "running.v1" / f"{namespace}.{name}"
