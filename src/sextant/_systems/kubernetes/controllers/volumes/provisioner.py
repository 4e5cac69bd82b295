"""The ``sextant.dev/local`` provisioner, which creates PersistentVolumes on nodes' local disks.

It creates only the API object. The node advertises a base directory in an annotation, creates the volume's directory
when a pod mounts it, and deletes data and object when the volume is released. It follows upstream's external
provisioner protocol, so it works with any binder.
"""

from sextant._shared.foundation.clock import polling
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import annotations, labels
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import NODES, PERSISTENTVOLUMECLAIMS, PERSISTENTVOLUMES, STORAGECLASSES
from sextant._shared.kube.client.response_status import is_already_exists
from sextant._shared.kube.kinds.defaultclass import storage_class_of
from sextant._systems.kubernetes.controllers.context import ControllerContext
from sextant._systems.kubernetes.controllers.volumes.binder import COMPLETED, PROVISIONER, SELECTED_NODE

NAME = "sextant.dev/local"
DIRECTORY = "sextant.dev/volumes"
HOSTNAME = "kubernetes.io/hostname"
PROVISIONED_BY = "pv.kubernetes.io/provisioned-by"
RETRY_SECONDS = 5.0


class LocalProvisioner:
    """Creates one PersistentVolume per claim, named after the claim's UID so that retries are idempotent."""

    def __init__(self, context: ControllerContext) -> None:
        self._client, self._recorder = context.client, context.recorder
        informers = context.informers
        claims = informers.informer(PERSISTENTVOLUMECLAIMS)
        self._claims, self._classes = claims.store, informers.informer(STORAGECLASSES).store
        self._nodes = informers.informer(NODES).store
        self.runner = Runner("local-volume-provisioner", self.sync, polling(context.clock))
        self.runner.watch(claims, when=lambda _old, new: new is not None and _is_asked(new))

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        claim = self._claims.get(key)
        if claim is None or not _is_asked(claim):
            return None
        kind = self._classes.get(storage_class_of(claim))
        if kind is None or kind["provisioner"] != NAME:
            return None
        node = self._nodes.get(annotations(claim).get(SELECTED_NODE) or "")
        if problem := problem_of(claim, node):
            text = f'failed to provision volume with StorageClass "{storage_class_of(claim)}": {problem}'
            self._recorder.warning(claim, "ProvisioningFailed", text)
            return Result(after=RETRY_SECONDS)
        assert node is not None, "without a node there is a problem"
        volume = volume_for(claim, kind, node)
        try:
            await self._client.create(PERSISTENTVOLUMES, volume)
        except StatusError as exc:
            if not is_already_exists(exc):
                raise
        else:
            text = f"Successfully provisioned volume {volume['metadata']['name']}"
            self._recorder.normal(claim, "ProvisioningSucceeded", text)
        return None


def _is_asked(claim: JSONObject) -> bool:
    marks = annotations(claim)
    return marks.get(PROVISIONER) == NAME and COMPLETED not in marks and not claim["metadata"].get("deletionTimestamp")


def problem_of(claim: JSONObject, node: JSONObject | None) -> str:
    """Return why a volume cannot be provisioned for the claim on the node, or ""."""
    if claim["spec"].get("volumeMode") == "Block":
        return "volumeMode Block is not supported, only Filesystem"
    if claim["spec"].get("dataSource") or claim["spec"].get("dataSourceRef"):
        return "dataSource is not supported: local volumes cannot be cloned or restored from a snapshot"
    if claim["spec"].get("selector"):
        return "selector is not supported: a new volume would not have the labels"
    if node is None:
        return "no node is selected: the class needs volumeBindingMode WaitForFirstConsumer"
    if DIRECTORY not in annotations(node):
        return f"node {node['metadata']['name']} offers no directory for volumes (annotation {DIRECTORY})"
    return ""


def volume_for(claim: JSONObject, kind: JSONObject, node: JSONObject) -> JSONObject:
    """Build a local PersistentVolume that is pre-bound to the claim and has affinity to the node.

    ``kind`` is the claim's StorageClass.
    """
    metadata, wanted, node_name = claim["metadata"], claim["spec"], node["metadata"]["name"]
    name = f"pvc-{metadata['uid']}"
    here = {"key": HOSTNAME, "operator": "In", "values": [labels(node).get(HOSTNAME, node_name)]}
    named = {key: metadata[key] for key in ("namespace", "name", "uid")}
    return {
        "metadata": {"name": name, "annotations": {PROVISIONED_BY: NAME, SELECTED_NODE: node_name}},
        "spec": {
            "capacity": {"storage": wanted["resources"]["requests"]["storage"]},
            "accessModes": wanted["accessModes"],
            "volumeMode": "Filesystem",
            "storageClassName": storage_class_of(claim),
            "persistentVolumeReclaimPolicy": kind.get("reclaimPolicy") or "Delete",
            "claimRef": {"apiVersion": "v1", "kind": "PersistentVolumeClaim", **named},
            "local": {"path": f"{annotations(node)[DIRECTORY]}/{name}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
        },
    }
