"""The pull secrets of an InferenceService: its predictor's, or else those of its service account, as for a pod."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import SECRETS, SERVICEACCOUNTS
from sextant._shared.kube.client.rest import RestClient

TYPES = ("kubernetes.io/dockerconfigjson", "kubernetes.io/dockercfg")


async def secret_names(client: RestClient, service: JSONObject) -> list[str]:
    """Return the names of a service's pull secrets. The secrets need not exist."""
    predictor = service["spec"]["predictor"]
    if not (references := predictor.get("imagePullSecrets")):
        name = predictor.get("serviceAccountName") or "default"
        account = await find(client, SERVICEACCOUNTS, name, meta.namespace(service))
        references = (account or {}).get("imagePullSecrets") or ()
    return [reference["name"] for reference in references if reference.get("name")]


async def read_secrets(client: RestClient, service: JSONObject) -> tuple[list[JSONObject], list[str]]:
    """Return a service's pull secrets, and why the others cannot be read. A pull is tried without those."""
    try:
        names = await secret_names(client, service)
    except StatusError as error:
        return [], [str(error)]
    secrets, problems = [], []
    for name in names:
        try:
            secrets.append(await client.get(SECRETS, name, meta.namespace(service)))
        except StatusError as error:
            problems.append(f"the pull secret {name} cannot be read: {error}")
    return secrets, problems
