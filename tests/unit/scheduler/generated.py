"""Random nodes and pods that use every rule, as an API server accepts them."""

import random
from typing import Any

from sextant._systems.kubernetes.scheduler.plugins.topology_spread import HOSTNAME, ZONE
from sextant._systems.kubernetes.scheduler.selectors import PREFERRED, REQUIRED

KEYS = (HOSTNAME, ZONE, "rack")
NAMESPACES = {"blue": {"team": "a"}, "red": {"team": "b"}, "grey": {}}
GPU = "example.com/gpu"
IMAGES = {"small:1": 30 << 20, "large:latest": 900 << 20, "huge:2": 3 << 30}
WEIGHTED = [{"name": "cpu", "weight": 3}, {"name": "memory", "weight": 1}, {"name": GPU, "weight": 5}]
SHAPE = [{"utilization": 10, "score": 0}, {"utilization": 43, "score": 10}, {"utilization": 90, "score": 3}]
STRATEGIES = (
    {"type": "LeastAllocated"},
    {"type": "MostAllocated", "resources": WEIGHTED},
    {"type": "RequestedToCapacityRatio", "resources": WEIGHTED, "requestedToCapacityRatio": {"shape": SHAPE}},
)


class Maker:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.count = 0

    def maybe(self, share: float) -> bool:
        return self.random.random() < share

    def node(self, number: int) -> dict[str, Any]:
        labels = {HOSTNAME: f"n{number}"}
        for key, size in ((ZONE, 3), ("rack", 5)):
            if self.maybe(0.85):
                labels[key] = str(self.random.randrange(size))
        taints = [{"key": "k", "effect": self.random.choice(["NoSchedule", "PreferNoSchedule"])}]
        spec = {"taints": taints} if self.maybe(0.2) else {}
        spec["unschedulable"] = self.maybe(0.05)
        pick = self.random.choice
        allocatable = {
            "cpu": pick(["2", "3900m", "16"]),
            "memory": pick(["4Gi", "10G", "64Gi"]),
            "pods": pick(["4", "110"]),
            GPU: pick("004"),
        }
        images = [{"names": [name], "sizeBytes": size} for name, size in IMAGES.items() if self.maybe(0.4)]
        return {
            "metadata": {"name": f"n{number}", "labels": labels},
            "spec": spec,
            "status": {"allocatable": allocatable, "capacity": allocatable, "images": images},
        }

    def selector(self) -> dict[str, Any]:
        choice = self.random.randrange(5)
        if choice == 0:
            return {}
        if choice == 1:
            operator = self.random.choice(["In", "NotIn"])
            return {"matchExpressions": [{"key": "app", "operator": operator, "values": ["x", "y"]}]}
        if choice == 2:
            return {"matchExpressions": [{"key": "tier", "operator": self.random.choice(["Exists", "DoesNotExist"])}]}
        return {"matchLabels": {"app": self.random.choice("xyz")}}

    def term(self) -> dict[str, Any]:
        term: dict[str, Any] = {"topologyKey": self.random.choice(KEYS), "labelSelector": self.selector()}
        if self.maybe(0.2):
            term["namespaces"] = self.random.sample(list(NAMESPACES), 2)
        if self.maybe(0.2):
            term["namespaceSelector"] = self.random.choice([{}, {"matchLabels": {"team": "a"}}])
        return term

    def affinity(self, share: float) -> dict[str, Any]:
        affinity: dict[str, Any] = {}
        for kind in ("podAffinity", "podAntiAffinity"):
            rules: dict[str, Any] = {}
            if self.maybe(share):
                required = [self.term() for _ in range(self.random.randint(1, 2))]
                rules["requiredDuringSchedulingIgnoredDuringExecution"] = required
            if self.maybe(share):
                preferred = [{"weight": self.random.randint(1, 100), "podAffinityTerm": self.term()} for _ in range(2)]
                rules["preferredDuringSchedulingIgnoredDuringExecution"] = preferred
            affinity[kind] = rules
        return affinity

    def constraint(self) -> dict[str, Any]:
        one: dict[str, Any] = {
            "maxSkew": self.random.randint(1, 3),
            "topologyKey": self.random.choice(KEYS),
            "whenUnsatisfiable": self.random.choice(["DoNotSchedule", "ScheduleAnyway"]),
            "labelSelector": self.selector(),
        }
        if one["whenUnsatisfiable"] == "DoNotSchedule" and self.maybe(0.3):
            one["minDomains"] = self.random.randint(1, 5)
        if self.maybe(0.3):
            one["nodeAffinityPolicy"] = self.random.choice(["Honor", "Ignore"])
        if self.maybe(0.3):
            one["nodeTaintsPolicy"] = self.random.choice(["Honor", "Ignore"])
        if self.maybe(0.3):
            one["matchLabelKeys"] = ["version"]
        return one

    def container(self, name: str) -> dict[str, Any]:
        pick = self.random.choice
        wanted = {"cpu": pick(["0", "100m", "250m", "1", "2100m"]), "memory": pick(["100Mi", "1G", "3Gi"])}
        limits = {GPU: "1"} if self.maybe(0.1) else {}
        requests = {key: value for key, value in wanted.items() if self.maybe(0.7)} | limits
        port = {
            "containerPort": 80,
            "hostPort": 80,
            "protocol": pick(["TCP", "UDP"]),
            "hostIP": pick(["", "127.0.0.1", "127.0.0.2"]),
        }
        return {
            "name": name,
            "image": pick(["small:1", "large", "huge:2", "other:1"]),
            "resources": {"requests": requests, "limits": limits},
            "ports": [port] * (name in ("main", "init0") and self.maybe(0.2)),
        }

    def node_term(self) -> dict[str, Any]:
        operator = self.random.choice(["In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt"])
        values = [] if "Exist" in operator else [self.random.choice("012")]
        return {"matchExpressions": [{"key": self.random.choice(KEYS[1:]), "operator": operator, "values": values}]}

    def node_affinity(self) -> dict[str, Any]:
        preferred = [{"weight": self.random.randint(1, 100), "preference": self.node_term()} for _ in range(3)]
        rules = {REQUIRED: {"nodeSelectorTerms": [self.node_term(), self.node_term()]}, PREFERRED: preferred}
        return {key: value for key, value in rules.items() if self.maybe(0.3)}

    def pod(self, share: float, node: str = "", wide_bans: bool = True) -> dict[str, Any]:
        self.count += 1
        labels = {"app": self.random.choice("xyz"), "version": self.random.choice("12")}
        if self.maybe(0.5):
            labels["tier"] = "front"
        meta = {"namespace": self.random.choice(list(NAMESPACES)), "name": f"p{self.count}", "uid": str(self.count)}
        if node and self.maybe(0.1):
            meta["deletionTimestamp"] = "2026-01-01T00:00:00Z"
        spec: dict[str, Any] = {
            "affinity": self.affinity(share) | {"nodeAffinity": self.node_affinity()},
            "nodeName": node,
        }
        spec["containers"] = [self.container(name) for name in ("main", "second")[: self.random.randint(1, 2)]]
        spec["initContainers"] = [
            self.container(f"init{number}") | self.random.choice([{}, {"restartPolicy": "Always"}])
            for number in range(2)
            if self.maybe(0.2)
        ]
        for term in () if wide_bans else spec["affinity"]["podAntiAffinity"].get(REQUIRED, ()):
            term["topologyKey"] = HOSTNAME
        if self.maybe(0.2):
            spec["nodeSelector"] = {ZONE: "1"}
        if self.maybe(0.2):
            spec["tolerations"] = [{"key": "k", "operator": "Exists"}]
        if self.maybe(0.7):
            drawn = [self.constraint() for _ in range(self.random.randint(1, 2))]
            spec["topologySpreadConstraints"] = list(
                {(one["topologyKey"], one["whenUnsatisfiable"]): one for one in drawn}.values()
            )
        return {"metadata": {**meta, "labels": labels}, "spec": spec}
