"""Keeps a copy of the last configuration that Alertmanager has accepted, with its templates.

A configuration decides which files the sandbox shows, so the sandboxed runner must not write the copy. It only notes
the digest of what was accepted. The supervisor copies the owner's files if they have that digest.
See docs/format/cluster.md.
"""

import asyncio
import glob
import hashlib
import logging
import os
from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path

import yaml

from sextant._cluster.defaults.alertmanager import LAST_VALID, LAST_VALID_TEMPLATES, configuration_file
from sextant._cluster.layout import Layout
from sextant._cluster.optional_files import read_sandboxed_note, refusal_note
from sextant._cluster.systems import ALERTMANAGER
from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.concurrency.periodic import every
from sextant._shared.foundation.files.atomic import make_dir, write_atomic, write_if_changed
from sextant._shared.foundation.files.trees import remove_path
from sextant._shared.foundation.formats import yamlio

_CHECK_SECONDS = 2.0

type Content = Mapping[Path, bytes | None]
"""A configuration file and its templates, in the order of loading. None stands for one that cannot be read."""

logger = logging.getLogger("sextant.alertmanager")


def content_of(file: Path) -> Content:
    content = {file: read_if_possible(file)}
    for pattern in _template_patterns(content[file] or b""):
        for name in sorted(glob.glob(pattern, root_dir=file.parent, include_hidden=True)):  # noqa: PTH207 - may be absolute
            content[file.parent / name] = read_if_possible(file.parent / name)
    return content


@lru_cache(maxsize=1)
def _template_patterns(configuration: bytes) -> list[str]:
    try:
        document = yamlio.load(configuration, duplicates=[])
    except yamlio.YAMLError:  # Alertmanager reports that when it tries
        return []
    patterns = document.get("templates") if isinstance(document, dict) else None
    return list(map(str, patterns)) if isinstance(patterns, list) else []


def read_if_possible(file: Path) -> bytes | None:
    try:
        return file.read_bytes() if file.is_file() else None
    except OSError:  # Alertmanager reports that when it tries
        return None


def _digest(content: Content) -> str:
    return hashlib.sha256(repr([(os.fsencode(path), data) for path, data in content.items()]).encode()).hexdigest()


def _acceptance_note(layout: Layout) -> Path:
    return refusal_note(layout, ALERTMANAGER).with_name("accepted")


def note_accepted(layout: Layout, content: Content) -> None:
    refusal_note(layout, ALERTMANAGER).unlink(missing_ok=True)
    _write_note(_acceptance_note(layout), _digest(content))


def note_refused(layout: Layout, sentence: str) -> None:
    _write_note(refusal_note(layout, ALERTMANAGER), sentence)


def _write_note(note: Path, text: str) -> None:
    try:
        make_dir(note.parent)
        write_atomic(note, text.encode(errors="replace"))
    except OSError as error:  # alerts matter most when the disk is full
        logger.warning("%s cannot be written: %s", note, error)


async def keep_last_valid(layout: Layout, clock: Clock) -> None:
    """Copy each configuration that the runner reports as accepted, until cancelled."""
    copied = ""
    async for attempt in every(
        _CHECK_SECONDS,
        "copy of Alertmanager's configuration",
        clock,
        logger,
        first_after=0,
        foreseen=yaml.YAMLError,
        complaint="no copy of Alertmanager's valid configuration is kept",
    ):
        with attempt:
            accepted = read_sandboxed_note(_acceptance_note(layout))
            if accepted != copied and await asyncio.to_thread(_copy_if_unchanged, layout, accepted):
                copied = accepted


def _copy_if_unchanged(layout: Layout, digest: str) -> bool:
    """Copy the files if they still have ``digest``. Writing the configuration switches to the new templates."""
    content = content_of(configuration_file(layout))
    if _digest(content) != digest:
        return False
    (_, configuration), *templates = content.items()
    patterns = []
    for number, (template, text) in enumerate(templates):
        folder = f"{LAST_VALID_TEMPLATES}/{digest}/{number}"  # a template can be called by its file's name
        make_dir(layout.root / folder)
        write_if_changed(layout.root / folder / template.name, text or b"")
        patterns.append(f"{folder}/*")
    write_if_changed(layout.root / LAST_VALID, _with_templates(configuration or b"", patterns))
    for earlier in (layout.root / LAST_VALID_TEMPLATES).glob("*"):
        if earlier.name != digest:
            remove_path(earlier)
    return True


def _with_templates(configuration: bytes, patterns: list[str]) -> bytes:
    """Replace the list ``templates``. Working on YAML's nodes keeps the spelling of values such as ``1.10``."""
    if not _template_patterns(configuration):
        return configuration
    document = yaml.compose(configuration, yaml.SafeLoader)
    assert document is not None, "it has templates"
    replacement = yaml.compose(yamlio.dump(patterns), yaml.SafeLoader)
    document.value = [(key, replacement if key.value == "templates" else value) for key, value in document.value]
    return str(yaml.serialize(document)).encode()
