"""DynamicResources: keeps pods with resource claims pending, because device allocation is not implemented."""

from sextant.scheduler.columns import Columns
from sextant.scheduler.framework import Plugin, Scope
from sextant.scheduler.podinfo import PodInfo


class DynamicResources(Plugin):
    name = "DynamicResources"
    events = frozenset()

    def filter_scope(self, pod: PodInfo, columns: Columns) -> Scope:
        return Scope.NONE

    def refuse(self, pod: PodInfo) -> str:
        return "this scheduler does not allocate spec.resourceClaims" if pod.claims_devices else ""
