"""The values of the variables of Docker's containers. Their pods hide them, and the engine's records have them."""

from collections.abc import Iterable, Mapping

from sextant.api._containers import (
    CONTAINER_LABEL,
    ENGINE_NAMESPACE,
    HIDDEN_VALUE,
    RECORD_LABEL,
    is_engine_pod,
    record_in,
)
from sextant.apimachinery import meta
from sextant.client.resources import SECRETS
from sextant.client.rest import RestClient, Selection
from sextant.foundation.jsonio import JSONObject

_SHORT_ID_LENGTH = 12


def hidden_variables(pod: JSONObject) -> list[JSONObject]:
    """Return the entries of a pod's ``env`` whose values the engine has left out."""
    containers = pod["spec"]["containers"] if is_engine_pod(pod) else ()
    return [entry for one in containers for entry in one.get("env") or () if entry.get("value") == HIDDEN_VALUE]


async def read_variables(client: RestClient) -> dict[str, dict[str, str]]:
    """Return the variables by their container's short ID. The client needs the right to list the engine's Secrets."""
    found = {}
    selection = Selection(labels=f"{RECORD_LABEL}=container")
    async for page in client.list_pages(SECRETS, ENGINE_NAMESPACE, selection=selection):
        for record in filter(None, map(record_in, page.get("items") or ())):
            entries = (entry.partition("=") for entry in record["config"].get("Env") or ())
            found[record["id"][:_SHORT_ID_LENGTH]] = {name: value for name, _, value in entries}
    return found


def reveal(pods: Iterable[JSONObject], variables: Mapping[str, Mapping[str, str]]) -> None:
    """Put the values into the pods. One that is unknown gets an empty ``valueFrom``, so that no rule judges it."""
    for pod in pods:
        known = variables.get(meta.labels(pod).get(CONTAINER_LABEL, ""), {})
        for entry in hidden_variables(pod):
            if entry["name"] in known:
                entry["value"] = known[entry["name"]].replace("$", "$$")
            else:
                del entry["value"]
                entry["valueFrom"] = {}
