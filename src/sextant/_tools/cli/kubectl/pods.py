"""Resolving arguments (``x``, ``pod/x``, ``deploy/x``) and selectors to pods and containers."""

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.labels import selector_from_label_selector, selector_from_set
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.client.rest import Selection
from sextant._shared.kube.kinds.containers import state_of
from sextant._shared.kube.kinds.workloads.rollout import condition
from sextant._tools.cli.kubectl.other_projects import warn_of_other_projects
from sextant._tools.cli.kubectl.session import Session
from sextant._tools.cli.kubectl.targets import resolve
from sextant._tools.cli.output import show

DEFAULT_CONTAINER = "kubectl.kubernetes.io/default-container"


class PodChoiceError(SextantError):
    """The arguments match no pod or container."""


class NoPodsError(PodChoiceError):
    """A workload has no pods at present."""


async def named_pods(session: Session, word: str) -> list[JSONObject]:
    """Resolve ``POD`` or ``TYPE/NAME`` to pods: the pod itself, or those that the object selects, ready ones first."""
    pods = await _named_pods(session, word)
    await warn_of_other_projects(session, "Pod", pods[:1])
    return pods


async def _named_pods(session: Session, word: str) -> list[JSONObject]:
    if "/" not in word:
        return [await session.client.get(PODS, word, session.namespace)]
    target = (await resolve(session, [word]))[0]
    if target.type == PODS:
        return [await session.client.get(PODS, target.names[0], session.namespace)]
    owner = await session.client.get(target.type, target.names[0], session.namespace)
    pods = await pods_of(session, _selector_of(owner, word))
    if not pods:
        await warn_of_other_projects(session, target.type.kind, [owner])  # its stored logs may be shown
        raise NoPodsError(f"no pods found for {word}")
    if len(pods) > 1:
        show(f"Found {len(pods)} pods, using pod/{pods[0]['metadata']['name']}", err=True)
    return pods


async def pods_of(session: Session, selector: str) -> list[JSONObject]:
    listed = await session.client.list(PODS, session.namespace, selection=Selection(labels=selector))
    return sorted(listed["items"], key=_readiness)


def _selector_of(owner: JSONObject, word: str) -> str:
    selector = (owner.get("spec") or {}).get("selector")
    if not isinstance(selector, dict) or not selector:
        raise PodChoiceError(f"cannot tell the pods of {word}: it has no selector")
    if "matchLabels" in selector or "matchExpressions" in selector:
        return str(selector_from_label_selector(selector))
    return str(selector_from_set(selector))


def _readiness(pod: JSONObject) -> tuple[bool, bool, bool, bool, str]:
    status = pod.get("status") or {}
    ready = condition(pod, "Ready", "True")
    is_ending = "deletionTimestamp" in pod["metadata"]  # it may still be ready, but what is written there is lost
    is_earlier_run = bool((state := state_of(pod)) and state.is_earlier_run)
    created = pod["metadata"].get("creationTimestamp", "")
    return (is_earlier_run, status.get("phase") != "Running", is_ending, not ready, created)


def container_names(pod: JSONObject, *, init: bool = True) -> list[str]:
    spec = pod["spec"]
    groups = ("initContainers", "containers", "ephemeralContainers") if init else ("containers",)
    return [container["name"] for group in groups for container in spec.get(group) or ()]


def choose_container(pod: JSONObject, wanted: str) -> str:
    """Return the container name ``wanted`` if the pod has it, or the pod's default container if it is empty.

    The default is noted on stderr if the pod has several containers.
    """
    name = pod["metadata"]["name"]
    if wanted:
        if wanted not in container_names(pod):
            raise PodChoiceError(f"container {wanted} is not valid for pod {name} (it has: {_listed(pod)})")
        return wanted
    annotated = (pod["metadata"].get("annotations") or {}).get(DEFAULT_CONTAINER, "")
    if annotated in container_names(pod):
        return str(annotated)
    names = container_names(pod, init=False)
    if len(container_names(pod)) > 1:
        show(f'Defaulted container "{names[0]}" out of: {_listed(pod)}', err=True)
    return names[0]


def _listed(pod: JSONObject) -> str:
    init = {container["name"] for container in pod["spec"].get("initContainers") or ()}
    return ", ".join(f"{name} (init)" if name in init else name for name in container_names(pod))
