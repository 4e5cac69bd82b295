"""The interface of a change."""

from collections.abc import Sequence
from typing import Protocol

from sextant._shared.kube.client.rest import RestClient
from sextant._tools.plan.model import Applied
from sextant._tools.plan.redaction import Redactor
from sextant._tools.plan.rehearsal import Rehearsal


class Change(Protocol):
    """Something to rehearse. ``prepare`` runs once, before the cluster is copied."""

    async def prepare(self) -> Sequence[str]:
        """Check the input, and return the namespaces that it names."""
        ...

    async def apply(self, copy: Rehearsal, source: RestClient | None, redactor: Redactor, /) -> Applied:
        """Make the change on the copy. ``source`` is read-only, and None if the snapshot comes from a file."""
        ...
