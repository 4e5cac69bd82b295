"""Anonymous volumes that end with their containers, as in Docker. Those of ``dev`` outlast them.

Docker leaves such a volume dangling. Likewise only its claim is deleted, and its PersistentVolume stays, released.
"""

from collections.abc import Collection

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.resources import PERSISTENTVOLUMECLAIMS, PERSISTENTVOLUMES, PODS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.docker_annotations import annotation
from sextant._shared.kube.kinds.projects import DISPOSABLE_ANNOTATION
from sextant._tools.compose.cluster.removal import Remover
from sextant._tools.project.workloads.volumes import claims_of

DISPOSABLE = DISPOSABLE_ANNOTATION


async def leave_dangling(
    client: RestClient, project: str, namespace: str, names: Collection[str], *, spares_lasting: bool = True
) -> None:
    """Release the disposable claims among ``names`` that no pod mounts, so that the next containers get new ones.

    Without ``spares_lasting``, those that ``dev`` has used are released too.
    """
    if not names:
        return
    remover = Remover(client, project, namespace)
    pods = (await client.list(PODS, namespace))["items"] or ()
    unused = set(names).difference(*map(claims_of, pods))
    for claim in await remover.own(PERSISTENTVOLUMECLAIMS):
        if meta.name(claim) in unused and (annotation(claim, DISPOSABLE) or not spares_lasting):
            if volume := claim["spec"].get("volumeName"):
                mark = {"annotations": {DISPOSABLE: meta.uid(claim)}}
                patch = {"metadata": mark, "spec": {"persistentVolumeReclaimPolicy": "Retain"}}
                await client.patch(PERSISTENTVOLUMES, volume, patch)
            await remover.remove_claim(claim)
