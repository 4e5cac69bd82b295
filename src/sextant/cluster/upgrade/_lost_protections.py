"""What going back to 0.1.0 would open: it ignores access annotations, the mark on injected data, and removed nodes."""

import asyncio
import contextlib
import re
import sqlite3

from sextant.api.removed_nodes import CONFIG_MAP, LEAST_REMOVAL_EPOCH, recorded_epochs
from sextant.client.endpoint import connect
from sextant.client.kubeconfig import load_file
from sextant.client.resources import CONFIGMAPS, INGRESSES
from sextant.cluster.layout import Layout
from sextant.cluster.settings import ClusterSettings
from sextant.foundation import _presence
from sextant.foundation.errors import SextantError, one_sentence
from sextant.foundation.jsonio import JSONObject
from sextant.wire.http.messages import TransportError

_ANSWER_SECONDS = 20.0
# nginx.ingress.kubernetes.io/auth-secret
_RESTRICTION = re.compile(
    r"((nginx\.)?ingress\.kubernetes\.io|nginx\.org|nginx\.com)/((basic-)?auth-.*|jwt-.*|.*-source-range|.*-snippets?)"
)
_INJECTED_ROW = """
    SELECT 1 FROM (SELECT resource FROM spans UNION ALL SELECT resource FROM logs)
    WHERE instr(resource, '"sextant.injected":"true"') LIMIT 1
"""


def lost_protections(layout: Layout, settings: ClusterSettings) -> list[str]:
    """Return a line for each thing that 0.1.0 would open on this machine, and for each that could not be checked."""
    if settings.joined:  # a worker enforces none of them
        return []
    try:
        lines = asyncio.run(_of_objects(layout))
    except (SextantError, TransportError, OSError) as error:
        lines = [f"restricted Ingresses and removed nodes, which could not be listed: {one_sentence(error)}"]
    return [*lines, *_of_telemetry(layout)]


async def _of_objects(layout: Layout) -> list[str]:
    client = connect(load_file(layout.kubeconfig).client_config(), user_agent="sextant-upgrade")
    try:
        async with asyncio.timeout(_ANSWER_SECONDS):
            ingresses = await client.list(INGRESSES)
            config_maps = await client.list(CONFIGMAPS, "kube-system")
    finally:
        await client.close()
    restricted = [ingress["metadata"] for ingress in ingresses["items"] if _is_restricted(ingress)]
    lines = [f"the Ingress {one['namespace']}/{one['name']}, to everybody: delete it" for one in restricted]
    for config_map in config_maps["items"]:
        if config_map["metadata"]["name"] == CONFIG_MAP:
            removed = [name for name, epoch in recorded_epochs(config_map).items() if epoch >= LEAST_REMOVAL_EPOCH]
            lines += [f"the API, to the removed node {name}" for name in removed]
    return lines


def _is_restricted(ingress: JSONObject) -> bool:
    return any(_RESTRICTION.fullmatch(key) for key in ingress["metadata"].get("annotations") or {})


def _of_telemetry(layout: Layout) -> list[str]:
    file = layout.root / "telemetry" / "explorer.db"
    if not _presence.exists(file):
        return []
    try:
        with contextlib.closing(sqlite3.connect(f"{file.as_uri()}?mode=ro", uri=True)) as database:
            has_injected = database.execute(_INJECTED_ROW).fetchone() is not None
    except sqlite3.Error as error:
        return [f"the traces and logs in {file}, which could not be read: {error}"]
    if not has_injected:
        return []
    return [f"injected instrumentation's traces and logs, to every local user at port 16686: delete {file}*"]
