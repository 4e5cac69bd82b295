"""Brings the files that an ``exec`` writes into a project's sources to its folder, by ``project.copy_back``."""

import contextlib
import os
import sys
from collections.abc import AsyncIterator, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from sextant._cluster.layout import Layout, default_data_dir
from sextant._shared.foundation.errors import SextantError, flatten, one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.client.stdio.channels import ExecError
from sextant._shared.kube.kinds.projects import HOME_LABEL, PROJECT_LABEL, SOURCES_ANNOTATION
from sextant._shared.wire.http.messages import TransportError
from sextant._tools.compose.output import show
from sextant._tools.project.records import read_record, run_lock

if TYPE_CHECKING:
    from sextant._tools.project.copy_back import CopyBack

_NOT_COPIED = "the command's files are not copied to the folder"
_FAILURES = (SextantError, OSError, TransportError, msgspec.DecodeError)


class NotCopiedError(SextantError):
    """The command has run, and only its container has some of the files that it wrote."""


@contextlib.asynccontextmanager
async def copying_back(
    client: RestClient, pod: JSONObject, container: str, kubeconfigs: Sequence[Path], *, is_required: bool = False
) -> AsyncIterator[None]:
    """Copy what the block's command writes, if the container runs a copy of a folder.

    A failure is a warning. With ``is_required``, the container ends after the block: its other files are set aside,
    and a failure is raised, after the block as ``NotCopiedError``.
    The project must have been deployed with the default data directory, or one that has one of the ``kubeconfigs``.
    """
    copier = None
    failure = ""
    try:
        if SOURCES_ANNOTATION + container in meta.annotations(pod):
            copier = await _begin(client, pod, container, kubeconfigs, is_last=is_required)
    except* _FAILURES as errors:
        failure = one_sentence(flatten(errors)[0])
    if failure and is_required:
        raise ExecError(f"the command is not run, as its files could not be copied to the folder: {failure}")
    if failure:
        show(f"warning: {_NOT_COPIED}: {failure}", err=True)
    yield
    if copier and (failure := await _finish(copier)):
        if is_required:
            raise NotCopiedError(f"{_NOT_COPIED}: {failure}")
        show(f"warning: {_NOT_COPIED}: {failure}", err=True)


async def _finish(copier: CopyBack) -> str:
    """Copy the files and name them. Return what has failed, or ""."""
    from sextant._tools.project.copy_back import copy_scope, names

    try:
        _, warnings = await copier.finish()
        for warning in warnings:
            show(f"warning: {warning}", err=True)
        failure = "" if copy_scope() == "partial" else names.listed(copier.left_behind)
    except* _FAILURES as errors:
        failure = one_sentence(flatten(errors)[0])
    for note in copier.notes:
        show(note, err=True)
    return failure


async def _begin(
    client: RestClient, pod: JSONObject, container: str, kubeconfigs: Sequence[Path], *, is_last: bool
) -> CopyBack | None:
    if sys.platform != "linux":
        raise ExecError("its project was deployed from another machine")
    from sextant._tools.project.copy_back import CopyBack, Occasion, Sources, copy_scope
    from sextant._tools.project.copy_back.pods import execute

    if (scope := copy_scope()) == "none":
        return None
    labels = meta.labels(pod)
    record = await read_record(client, labels.get(PROJECT_LABEL, ""), labels.get(HOME_LABEL, meta.namespace(pod)))
    # A cluster could name any folder, so only a file of this machine shows that the user has deployed that one.
    caches = [Layout(root).build_cache for root in (default_data_dir(), *(path.parent for path in kubeconfigs))]
    if not record or not any(os.access(run_lock(cache, record.name, record.folder), os.W_OK) for cache in caches):
        raise ExecError("its project was deployed from another data directory")
    sources = msgspec.json.decode(meta.annotations(pod)[SOURCES_ANNOTATION + container], type=Sources)
    run = partial(execute, client, pod, container)
    occasion = Occasion.LAST if is_last else Occasion.ROUTINE
    copier = CopyBack(run, sources, Path(record.folder), may_write_code=scope == "all", occasion=occasion)
    await copier.begin()
    return copier
