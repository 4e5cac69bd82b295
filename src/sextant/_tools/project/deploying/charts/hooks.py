"""Runs the install and upgrade hooks of charts in Helm's order.

Each chart becomes a sequence: its definitions and namespaces, its ``pre-`` hooks, its other objects, and its ``post-``
hooks. A task, which is a hook that is a Job or a Pod, holds back all that follows it. Nothing else does, as in Helm
without ``--wait``: an application may not become ready before a ``post-install`` hook has migrated its database.

No Helm release records which tasks have run. So a completed task stays until the whole deployment has succeeded,
and another attempt does not repeat it. Later deployments are upgrades.
"""

import copy
from collections.abc import Collection, Sequence

from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.apply.applier import FIRST_KINDS
from sextant._shared.kube.client.apply.journal import REQUEST_ERRORS
from sextant._shared.kube.client.apply.pruning import Pruner
from sextant._shared.kube.client.discovery import Discovery, UnknownResourceError
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.helm_hooks import delete_policies, hook_events, in_hook_order
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._tools.project.deploying.applying import Applied, is_pruned
from sextant._tools.project.manifests.chart_objects import ChartManifest, is_deployment_hook, is_hook_task
from sextant._tools.project.manifests.workloads import PROJECT_LABEL, describe, section


class Hooks:
    """The hooks of one deployment."""

    def __init__(self, client: RestClient, discovery: Discovery, manifests: Sequence[ChartManifest]) -> None:
        self._client = client
        self._discovery = discovery
        charts = {one.source for one in manifests if is_deployment_hook(one.obj)}
        self._manifests = [one for one in manifests if one.source in charts]
        self._chart_of = {describe(one.obj): one.source for one in self._manifests}
        self.upgraded: set[str] = set()
        """The charts that are installed already."""
        self.repeated: list[JSONObject] = []
        """The tasks that run even if they have completed before and are unchanged."""

    async def find_installed(self, namespace: str, *, has_worked: bool) -> None:
        """Note the charts that have a workload in the cluster. A failed first start has installed nothing."""
        for chart in set(self._chart_of.values()):
            regular = [one.obj for one in self._manifests if one.source == chart and not is_deployment_hook(one.obj)]
            for obj in [obj for obj in regular if pod_template(obj)] or regular:
                live = await self._find(obj, namespace)
                if live and (has_worked or PROJECT_LABEL not in meta.labels(live)):
                    self.upgraded.add(chart)
                    break

    async def _find(self, obj: JSONObject, namespace: str) -> JSONObject | None:
        try:
            resource = (await self._discovery.resource_of(obj)).type
        except UnknownResourceError:  # its definition is yet to be applied
            return None
        if not is_pruned(resource):  # it outlives the project, and so tells nothing
            return None
        return await find(self._client, resource, meta.name(obj), meta.namespace(obj) or namespace)

    def arrange(self, objects: Sequence[JSONObject]) -> tuple[list[JSONObject], list[list[JSONObject]]]:
        """Return the objects that no hook concerns, and the sequence of each chart with hooks."""
        by_chart: dict[str, list[JSONObject]] = {}
        for obj in objects:
            by_chart.setdefault(self._chart_of.get(describe(obj), ""), []).append(obj)
        others = by_chart.pop("", [])
        return others, [self._sequence(own, is_upgrade=chart in self.upgraded) for chart, own in by_chart.items()]

    def _sequence(self, objects: list[JSONObject], *, is_upgrade: bool) -> list[JSONObject]:
        regular = [obj for obj in objects if not is_deployment_hook(obj)]
        phases: dict[str, list[JSONObject]] = {"pre": [], "post": []}
        for hook in in_hook_order(filter(is_deployment_hook, objects)):
            if is_hook_task(hook):  # it must still be there when its end is looked for
                section(hook, "spec").pop("ttlSecondsAfterFinished", None)
            for number, event in enumerate(_due_events(hook, is_upgrade=is_upgrade)):
                phase, _, action = event.partition("-")
                run = copy.deepcopy(hook)
                phases[phase].append(run)
                if action == "upgrade" or (number > 0 and not is_upgrade):
                    self.repeated.append(run)
        first = [obj for obj in regular if obj["kind"] in FIRST_KINDS]
        rest = [obj for obj in regular if obj["kind"] not in FIRST_KINDS]
        return [*first, *phases["pre"], *rest, *phases["post"]]

    async def delete_by_policy(self, applied: Sequence[Applied], failures: Collection[str]) -> list[str]:
        """Obey ``hook-succeeded``, or with ``failures`` ``hook-failed``. Return a warning for each hook that stays."""
        regular = {describe(one.obj) for one in self._manifests if not is_deployment_hook(one.obj)}
        names = self._chart_of.keys() - regular  # a hook may be an early copy of a regular object
        pruner = Pruner(self._client, self._discovery)
        warnings = []
        for change in reversed(applied):
            name = describe(change.obj)
            policies = delete_policies(change.obj) if name in names else []
            has_failed = name in failures and is_hook_task(change.obj)
            if ("hook-failed" in policies and has_failed) or ("hook-succeeded" in policies and not failures):
                try:
                    reason = await pruner.prune(change.resource, change.obj["metadata"], is_asked=True)
                except REQUEST_ERRORS as error:
                    reason = one_sentence(error)
                if reason:
                    warnings.append(f"the hook {name} is not deleted: {reason}")
        return warnings


def _due_events(hook: JSONObject, *, is_upgrade: bool) -> list[str]:
    """Return the events at which a hook is applied.

    In an upgrade, a hook that is only for installations is applied again, unless its policy has deleted it.
    """
    events = hook_events(hook)
    upgrades: list[str] = [event for event in ("pre-upgrade", "post-upgrade") if event in events]
    is_gone = is_hook_task(hook) and "hook-succeeded" in delete_policies(hook)
    if is_upgrade and (upgrades or is_gone):
        return upgrades
    return [event for event in ("pre-install", "post-install") if event in events]
