"""Stand-ins for a chart's programs: their image, the policies that put it in place, and what they would create."""

from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.oci.layout import FileEntry, write_archive, write_layer
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.resources import CONFIGMAPS, PODS, SECRETS
from sextant._shared.kube.client.rest import RestClient, WriteOptions

IMAGE = "sextant.local/standin:1"
POLL_SECONDS = 0.5
_POLICY_SECONDS = 60
_RESOURCES = {"Secret": SECRETS, "ConfigMap": CONFIGMAPS}
_Reference = tuple[str, str, str]
"""The kind, namespace and name of a Secret or ConfigMap."""


def write_image(archive: Path, busybox: Path) -> None:
    """Write the stand-in image. Its program lies where no chart mounts a volume, and ``runAsNonRoot`` accepts it."""
    layer = {
        ".standin": FileEntry(mode=0o755, is_directory=True),
        ".standin/busybox": FileEntry(busybox.read_bytes(), 0o755),
    }
    write_archive(archive, [write_layer(layer)], name=IMAGE, config={"User": "65532:65532"})


async def install_policies(client: RestClient) -> None:
    """Create the admission policies, and wait until they are in effect. That of pods is created last."""
    discovery = Discovery(client)
    for policy in reversed(list(yamlio.load_all(Path(__file__).with_name("standins.yaml").read_text()))):
        binding = {**policy, "kind": f"{policy['kind']}Binding", "spec": {"policyName": policy["metadata"]["name"]}}
        for document in (policy, binding):
            await client.create((await discovery.resource_of(document)).type, document)
    pod = {"metadata": {"name": "trial"}, "spec": {"containers": [{"name": "trial", "image": "trial"}]}}
    async with timeout(client.clock, _POLICY_SECONDS):
        while True:
            with suppress_status(403):  # the namespace has no ServiceAccount yet
                admitted = await client.create(PODS, pod, "default", options=WriteOptions(dry_run=True))
                if admitted["spec"]["containers"][0]["image"] == IMAGE:
                    return
            await client.clock.sleep(POLL_SECONDS)


class Placeholders:
    """Creates the Secrets and ConfigMaps that pods wait for, if a hook or controller of the chart could create them.

    That is assumed when one of the chart's roles allows it. ``manifests`` returns the release's objects and hooks.
    """

    def __init__(self, client: RestClient, manifests: Callable[[], Awaitable[list[JSONObject]]]) -> None:
        self._client = client
        self._read_manifests = manifests
        self._manifests: list[JSONObject] = []
        self._existing: set[_Reference] = set()
        self.keys: dict[_Reference, set[str]] = {}

    async def run(self) -> None:
        """Supply the pending pods until cancelled."""
        while True:
            for pod in (await self._client.list(PODS))["items"]:
                if pod["status"]["phase"] == "Pending":
                    for kind, name, keys in _references(pod["spec"]):
                        await self._supply((kind, pod["metadata"]["namespace"], name), keys)
            await self._client.clock.sleep(2 * POLL_SECONDS)

    async def _supply(self, reference: _Reference, keys: set[str]) -> None:
        kind, namespace, name = reference
        is_ours = reference in self.keys
        if (keys <= self.keys[reference]) if is_ours else not await self._is_due(reference):
            return
        keys = self.keys[reference] = self.keys.get(reference, set()) | keys
        data = {"stringData" if kind == "Secret" else "data": dict.fromkeys(keys or {"placeholder"}, "placeholder")}
        if is_ours:
            await self._client.patch(_RESOURCES[kind], name, data, namespace)
        else:
            with suppress_status(409):  # one of the cluster's controllers was quicker
                await self._client.create(_RESOURCES[kind], {"metadata": {"name": name}, **data}, namespace)

    async def _is_due(self, reference: _Reference) -> bool:
        """Whether the object is missing, is not one of the chart's own, and may be created by the chart's programs."""
        kind, namespace, name = reference
        if reference in self._existing or name == "kube-root-ca.crt":
            return False
        with suppress_status(404):
            await self._client.get(_RESOURCES[kind], name, namespace)
            self._existing.add(reference)
            return False
        self._manifests = self._manifests or await self._read_manifests()
        if any((obj.get("kind"), (obj.get("metadata") or {}).get("name")) == (kind, name) for obj in self._manifests):
            return False
        return any(
            {"create", "*"} & set(rule.get("verbs") or ())
            and {f"{kind.lower()}s", "*"} & set(rule.get("resources") or ())
            for obj in self._manifests
            if obj.get("kind") in ("Role", "ClusterRole")
            for rule in obj.get("rules") or ()
        )


def _references(spec: JSONObject) -> Iterator[tuple[str, str, set[str]]]:
    """Yield the kind, name and keys of each Secret and ConfigMap without which a pod cannot start."""
    containers = [*spec["containers"], *spec.get("initContainers", ())]
    holders = [
        *spec.get("volumes", ()),
        *(source for volume in spec.get("volumes", ()) for source in volume.get("projected", {}).get("sources") or ()),
        *(variable.get("valueFrom", {}) for container in containers for variable in container.get("env", ())),
        *(source for container in containers for source in container.get("envFrom", ())),
    ]
    for holder in holders:
        for kind, prefix in (("Secret", "secret"), ("ConfigMap", "configMap")):
            source = holder.get(prefix) or holder.get(f"{prefix}KeyRef") or holder.get(f"{prefix}Ref") or {}
            if (name := source.get("name") or source.get("secretName")) and not source.get("optional"):
                yield kind, name, {item["key"] for item in (source, *source.get("items", ())) if "key" in item}
