"""Installs CustomResourceDefinitions at a program's start, when the API server may be busy."""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.client.retries import retrying

ESTABLISH_SECONDS = 30.0
START_SECONDS = 120.0
"""For how long each step of the start is repeated while the API server is busy or out of reach."""


class NotEstablishedError(SextantError):
    """A CRD did not become established in time. The message includes the server's reason."""


async def install_definitions(client: RestClient, definitions: Sequence[JSONObject], field_manager: str) -> None:
    """Apply CustomResourceDefinitions and wait until the server serves them."""
    for manifest in definitions:
        apply = partial(client.apply, CUSTOMRESOURCEDEFINITIONS, manifest, field_manager=field_manager, force=True)
        await patiently(f"installing {manifest['metadata']['name']}", apply, client)
    for manifest in definitions:
        name = manifest["metadata"]["name"]
        await patiently(f"waiting for {name}", partial(_established, client, name), client)


async def patiently[T](what: str, step: Callable[[], Awaitable[T]], client: RestClient) -> T:
    """Run a step of the start, and repeat it while the API server is busy."""
    return await retrying(what, step, client.clock, START_SECONDS)


async def _established(client: RestClient, name: str) -> None:
    deadline = client.clock.monotonic() + ESTABLISH_SECONDS
    while True:
        definition = await client.get(CUSTOMRESOURCEDEFINITIONS, name)
        found = {entry["type"]: entry for entry in (definition.get("status") or {}).get("conditions") or ()}
        if found.get("Established", {}).get("status") == "True":
            return
        if client.clock.monotonic() > deadline:
            reasons = "; ".join(entry.get("message", "") for entry in found.values() if entry["status"] == "False")
            raise NotEstablishedError(f"{name} is not established after {ESTABLISH_SECONDS:g} s: {reasons}")
        await client.clock.sleep(0.05)
