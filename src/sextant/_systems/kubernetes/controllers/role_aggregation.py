"""Fills the rules of aggregated ClusterRoles. Upstream counterpart: pkg/controller/clusterroleaggregation."""

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.labels import selector_from_label_selector
from sextant._shared.kube.client.controller.runner import Result, Runner
from sextant._shared.kube.client.resources import CLUSTERROLES
from sextant._systems.kubernetes.controllers.context import ControllerContext

_FIELD_MANAGER = "clusterrole-aggregation-controller"
_AGGREGATED = "aggregated"


class RoleAggregator:
    """Keeps each aggregated role at the union of the roles that it selects. It idles unless it is configured."""

    def __init__(self, context: ControllerContext) -> None:
        self._client = context.client
        self.runner = Runner("clusterrole-aggregation", self.sync, context.clock)
        if context.config.aggregates_cluster_roles:
            roles = context.informers.informer(CLUSTERROLES)
            self._roles = roles.store
            self._roles.add_index(_AGGREGATED, lambda role: [_AGGREGATED] if role.get("aggregationRule") else [])
            self.runner.watch(roles, lambda _role: map(meta.name, self._roles.by_index(_AGGREGATED, _AGGREGATED)))

    async def run(self) -> None:
        await self.runner.run()

    async def sync(self, key: str) -> Result | None:
        role = self._roles.get(key)
        if role is None or not role.get("aggregationRule"):
            return None
        others = sorted((other for other in self._roles.list() if meta.name(other) != key), key=meta.name)
        wanted: dict[bytes, JSONObject] = {}
        for selector in map(selector_from_label_selector, role["aggregationRule"].get("clusterRoleSelectors") or ()):
            for other in others:
                if selector.matches(meta.labels(other)):
                    wanted |= _distinct_rules(other)
        # Order is ignored, or this would compete with Sextant's API server, which writes the same rules.
        if wanted.keys() != _distinct_rules(role).keys():
            applied = {
                "apiVersion": CLUSTERROLES.api_version,
                "kind": CLUSTERROLES.kind,
                "metadata": {"name": key, "uid": meta.uid(role), "resourceVersion": meta.resource_version(role)},
                "rules": list(wanted.values()),
            }
            await self._client.apply(CLUSTERROLES, applied, field_manager=_FIELD_MANAGER, force=True)
        return None


def _distinct_rules(role: JSONObject) -> dict[bytes, JSONObject]:
    return {orjson.dumps(rule, option=orjson.OPT_SORT_KEYS): rule for rule in role.get("rules") or ()}
