"""Runs the triggers of an EventListener or a GitPoller, and creates their objects as its service account."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import partial

from sextant._cluster.addons.pipelines.cluster import OBJECT_NAME, Cluster
from sextant._cluster.addons.pipelines.git import GitError, parse_url
from sextant._cluster.addons.pipelines.model.runs import RunError, child_name
from sextant._cluster.addons.pipelines.triggers import templates
from sextant._cluster.addons.pipelines.triggers.event import Event, FilteredError, TriggerError, UnauthenticatedError
from sextant._cluster.addons.pipelines.triggers.interceptors import authenticate, intercept
from sextant._cluster.addons.pipelines.triggers.kinds import BINDINGS, CLUSTERBINDINGS, GROUP, TEMPLATES, TRIGGERS
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.labels import selector_from_label_selector
from sextant._shared.kube.apimachinery.meta import rfc3339
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.discovery import Discovery, UnknownResourceError
from sextant._shared.kube.client.resources import SERVICEACCOUNTS, ResourceType
from sextant._shared.kube.client.rest import RestClient, Selection, WriteOptions
from sextant._shared.kube.client.reviews import ReviewClient

_STRICT = WriteOptions(field_validation="Strict")


@dataclass(slots=True)
class Outcome:
    """What became of an event: ``KIND/NAME`` of each object created, and why triggers have created nothing."""

    created: list[str] = field(default_factory=list)
    filtered: list[str] = field(default_factory=list)
    unauthenticated: list[str] = field(default_factory=list)
    failed: list[str] = field(default_factory=list)

    @property
    def is_forged(self) -> bool:
        """Whether a trigger has refused the event's credentials, and none has acted on it."""
        return bool(self.unauthenticated) and not (self.created or self.failed or self.filtered)

    @contextmanager
    def noting(self, trigger: str) -> Iterator[None]:
        """Catch and note the reason for which a trigger creates nothing."""
        try:
            yield
        except FilteredError as reason:
            self.filtered.append(f"trigger {trigger}: {reason}")
        except UnauthenticatedError as reason:
            self.unauthenticated.append(f"trigger {trigger}: {reason}")
        except (TriggerError, GitError, RunError, StatusError, UnknownResourceError) as problem:
            self.failed.append(f"trigger {trigger}: {problem}")


class Sink:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._discovery = Discovery(cluster.client)
        self._reviews = ReviewClient(cluster.client)

    async def screen(self, source: JSONObject, event: Event) -> Outcome | None:
        """Check only an event's credentials. Return the recorded outcome if no trigger accepts them, else None."""
        outcome, read_secret = Outcome(), partial(self._cluster.secret_value, source["metadata"]["namespace"])
        for entry in await self._entries(source):
            with outcome.noting(entry["name"]):
                await authenticate(await self._trigger(source, entry), event, read_secret)
                return None
        return self._record(source, event, outcome)

    async def deliver(self, source: JSONObject, event: Event) -> Outcome:
        """Run each trigger of ``source``, and record the outcome as its events. A failure does not stop the rest."""
        outcome = Outcome()
        for entry in await self._entries(source):
            with outcome.noting(entry["name"]):
                await self._fire(source, entry, event, outcome.created)
        return self._record(source, event, outcome)

    async def _entries(self, source: JSONObject) -> list[JSONObject]:
        entries = enumerate([*source["spec"].get("triggers", ()), *await self._selected(source)])
        return [entry | {"name": entry.get("name") or entry.get("triggerRef") or str(at)} for at, entry in entries]

    async def _trigger(self, source: JSONObject, entry: JSONObject) -> JSONObject:
        namespace = source["metadata"]["namespace"]
        return await self._spec(TRIGGERS, entry["triggerRef"], namespace) if "triggerRef" in entry else entry

    def _record(self, source: JSONObject, event: Event, outcome: Outcome) -> Outcome:
        events = self._cluster.events
        if outcome.created:
            events.normal(source, "Triggered", f"event {event.id} created {', '.join(outcome.created)}")
        if outcome.failed:
            events.warning(source, "TriggerFailed", "; ".join(outcome.failed))
        if outcome.is_forged:
            events.warning(source, "Unauthenticated", "; ".join(outcome.unauthenticated))
        return outcome

    async def _selected(self, source: JSONObject) -> list[JSONObject]:
        if "labelSelector" not in source["spec"]:
            return []
        selection = Selection(labels=str(selector_from_label_selector(source["spec"]["labelSelector"])))
        listed = await self._cluster.client.list(TRIGGERS, source["metadata"]["namespace"], selection=selection)
        return [{"triggerRef": trigger["metadata"]["name"]} for trigger in listed["items"]]

    async def _fire(self, source: JSONObject, entry: JSONObject, event: Event, created: list[str]) -> None:
        namespace = source["metadata"]["namespace"]
        trigger = await self._trigger(source, entry)
        read_secret = partial(self._cluster.secret_value, namespace)
        extensions = await intercept(trigger, event, read_secret, partial(self._references, source))
        template = trigger["template"].get("spec") or await self._spec(TEMPLATES, trigger["template"]["ref"], namespace)
        params = []
        for binding in trigger.get("bindings", ()):
            if "ref" not in binding:
                params.append(binding)
            elif binding.get("kind") == CLUSTERBINDINGS.kind:
                params += (await self._spec(CLUSTERBINDINGS, binding["ref"], "")).get("params", ())
            else:
                params += (await self._spec(BINDINGS, binding["ref"], namespace)).get("params", ())
        labels = {
            source["kind"].lower(): source["metadata"]["name"],
            "trigger": entry["name"],
            "triggers-eventid": event.id,
        }
        client = await self._client_of(source, trigger)
        for obj in templates.render(template, templates.bind(params, template, event, extensions)):
            metadata, resource = obj["metadata"], (await self._discovery.resource_of(obj)).type
            metadata["labels"] = (metadata.get("labels") or {}) | {
                f"{GROUP}/{k}": child_name(v) for k, v in labels.items()
            }
            if not OBJECT_NAME.fullmatch(target := str(metadata.get("namespace") or namespace)):
                raise TriggerError(f"{target!r:.100} is not a namespace")
            made = await client.create(resource, obj, target if resource.namespaced else "", options=_STRICT)
            created.append(f"{resource.kind.lower()}/{made['metadata']['name']}")

    async def _references(self, source: JSONObject, url: str) -> dict[str, str]:
        async with self._cluster.fetches.turn(parse_url(url).netloc):
            return await (await self._cluster.remote_of(source, url)).references()

    async def _spec(self, resource: ResourceType, name: str, namespace: str) -> JSONObject:
        if not OBJECT_NAME.fullmatch(name) or (found := await self._cluster.find(resource, name, namespace)) is None:
            raise TriggerError(f'{resource.group_resource} "{name}" not found')
        return dict(found["spec"])

    async def _client_of(self, source: JSONObject, trigger: JSONObject) -> RestClient:
        """Return a client that acts as the source's service account, or as the trigger's if the first may do so."""
        namespace, own = source["metadata"]["namespace"], source["spec"].get("serviceAccountName") or "default"
        account, prefix = trigger.get("serviceAccountName") or own, f"system:serviceaccount:{namespace}:"
        if not OBJECT_NAME.fullmatch(account) or not await self._cluster.find(SERVICEACCOUNTS, account, namespace):
            raise TriggerError(f'serviceaccount "{account}" not found')
        if account != own:
            wanted = {"verb": "impersonate", "resource": "serviceaccounts", "namespace": namespace, "name": account}
            groups = ["system:serviceaccounts", f"system:serviceaccounts:{namespace}", "system:authenticated"]
            review = await self._reviews.access({"user": prefix + own, "groups": groups, "resourceAttributes": wanted})
            if not review.get("allowed"):
                raise TriggerError(f'serviceaccount "{own}" cannot impersonate serviceaccount "{account}"')
        return replace(self._cluster.client, headers=(("impersonate-user", prefix + account),))


def ready_condition(source: JSONObject, reason: str, problem: str, now: float) -> JSONObject:
    """Return the ``Ready`` condition of a listener or a poller, which is false if there is a ``problem``."""
    fresh = {"type": "Ready", "status": str(not problem), "reason": reason, "message": problem}
    fresh["observedGeneration"] = source["metadata"].get("generation", 0)
    present: JSONObject = (source.get("status", {}).get("conditions") or [{}])[0]
    return present if fresh.items() <= present.items() else fresh | {"lastTransitionTime": rfc3339(now)}
