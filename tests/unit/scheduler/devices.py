"""Documents of dynamic resource allocation, and seeded sets of them."""

import random
from dataclasses import dataclass

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.testkit.scheduling.documents import node_document, pod_document

DRIVER = "gpu.example.com"


def cel(*expressions):
    return [{"cel": {"expression": expression}} for expression in expressions]


def device_class(name=DRIVER, driver=DRIVER, **spec):
    return {"metadata": {"name": name}, "spec": {"selectors": cel(f'device.driver == "{driver}"'), **spec}}


def device(name, **attributes):
    kinds = {bool: "bool", int: "int", str: "string"}
    return {"name": name, "attributes": {key: {kinds[type(value)]: value} for key, value in attributes.items()}}


def resource_slice(node, devices=1, *, name="", driver=DRIVER, **spec):
    """Return a slice with the given devices, or with that many plain ones."""
    if isinstance(devices, int):
        devices = [{"name": f"gpu-{number}"} for number in range(devices)]
    pool = {"name": name or node, "generation": 1, "resourceSliceCount": 1}
    place = {"nodeName": node} if node else {}
    return {
        "metadata": {"name": name or node},
        "spec": {"driver": driver, "pool": pool, "devices": devices} | place | spec,
    }


def request(name="gpu", class_name=DRIVER, **exactly):
    return {"name": name, "exactly": {"deviceClassName": class_name, **exactly}}


def claim(name, *requests, **devices):
    spec = {"devices": {"requests": list(requests or [request()]), **devices}}
    return {"metadata": {"name": name, "namespace": "default"}, "spec": spec}


def user(name, *claims, **spec):
    """Return a pod that uses the named claims, or the claim of its own name."""
    references = [{"name": f"c{number}", "resourceClaimName": one} for number, one in enumerate(claims or [name])]
    return pod_document(name, "10m", resourceClaims=references, **spec)


def given_devices(document):
    """Return the devices that a claim has for itself, as ``DRIVER/POOL/DEVICE``."""
    allocation = (document.get("status") or {}).get("allocation") or {}
    results = (allocation.get("devices") or {}).get("results") or ()
    return [f"{one['driver']}/{one['pool']}/{one['device']}" for one in results if not one.get("adminAccess")]


@dataclass
class DeviceSet:
    nodes: list[JSONObject]
    classes: list[JSONObject]
    slices: list[JSONObject]
    claims: list[JSONObject]
    pods: list[JSONObject]

    @property
    def has_one_slice_per_node(self):
        return len(self.slices) == len(self.nodes)


class SetMaker:
    """Makes nodes, devices, claims and pods that have nothing in common with those of another seed."""

    def __init__(self, seed):
        self._random, self._name = random.Random(seed), f"s{seed}"
        self._driver = f"{self._name}.example.com"

    def make(self):
        pick, name = self._random, self._name
        nodes = [
            node_document(f"{name}-n{number}", labels={"set": name, "rack": f"{name}-{pick.choice('ab')}"})
            for number in range(pick.randint(1, 3))
        ]
        config = [{"opaque": {"driver": self._driver, "parameters": {"from": "class"}}}]
        classes = [device_class(f"{name}-any", self._driver), device_class(f"{name}-big", self._driver, config=config)]
        classes[1]["spec"]["selectors"] += cel(self._memory_above("8Gi"))
        slices = [one for node in nodes for one in self._pool(node["metadata"]["name"])]
        if pick.random() < 0.3:
            rack = {"key": "rack", "operator": "In", "values": [f"{name}-a"]}
            selector = {"nodeSelectorTerms": [{"matchExpressions": [rack]}]}
            slices.append(self._slice("", f"{name}-rack", self._devices(pick.randint(1, 3)), nodeSelector=selector))
        claims, pods = [], []
        for number in range(pick.randint(2, 4)):
            own = [self._claim(f"{name}-p{number}-c{index}") for index in range(pick.choice((1, 1, 1, 2)))]
            shared = [pick.choice(claims)] if claims and pick.random() < 0.2 else []
            claims += own
            names = [one["metadata"]["name"] for one in (*shared, *own)]
            pods.append(user(f"{name}-p{number}", *names, nodeSelector={"set": name}))
        if len(slices) > len(nodes):
            # The original visits slices in random order, which decides whether All meets a constraint with an error.
            for one in claims:
                if "allocationMode" in str(one):
                    one["spec"]["devices"]["constraints"] = []
        return DeviceSet(nodes, classes, slices, claims, pods)

    def _slice(self, node, name, devices, **spec):
        return resource_slice(node, devices, name=name, driver=self._driver, **spec)

    def _pool(self, node):
        """Return a node's slices: one, two halves of a pool, or one that has replaced an older generation."""
        devices, form = self._devices(self._random.choice((2, 4, 6, 8, 8, 8))), self._random.random()
        if form < 0.7:
            return [self._slice(node, node, devices)]
        if form < 0.85:
            pool = {"name": node, "generation": 1, "resourceSliceCount": 2}
            return [self._slice(node, f"{node}-{half}", devices[half::2], pool=pool) for half in (0, 1)]
        pool = {"name": node, "generation": 2, "resourceSliceCount": 1}
        return [self._slice(node, node, self._devices(8)), self._slice(node, f"{node}-new", devices, pool=pool)]

    def _devices(self, count):
        pick, devices = self._random, []
        for number in range(count):
            one = device(f"d{number}", model=pick.choice("xy"), fast=pick.random() < 0.5)
            one["attributes"]["firmware"] = {"version": pick.choice(("1.2.0", "1.10.0", "2.0.0-rc.1"))}
            if pick.random() < 0.9:
                one["attributes"][pick.choice(("numa", f"{self._driver}/numa"))] = {"int": pick.randint(0, 1)}
            if pick.random() < 0.3:
                one["attributes"]["other.example.com/link"] = {"string": "up"}
            one["capacity"] = {"memory": {"value": pick.choice(("8Gi", "16Gi", "40960Mi"))}}
            devices.append(one)
        return devices

    def _memory_above(self, amount):
        return f'device.capacity["{self._driver}"].memory.compareTo(quantity("{amount}")) > 0'

    def _alternative(self, *, may_take_all=True):
        pick, own = self._random, f'device.attributes["{self._driver}"]'
        expressions = (
            f'{own}.model == "{pick.choice("xy")}"',
            f"{own}.fast",
            f'{own}.firmware.isGreaterThan(semver("1.9.0"))',
            f"cel.bind(it, {own}, has(it.numa) && it.numa == {pick.randint(0, 1)})",
            f"{own}.?numa.orValue(1) == 1",
            '"link" in device.attributes["other.example.com"]',
            self._memory_above("16Gi"),
        )
        takes_all = pick.random() < 0.12 and may_take_all
        amount = {"allocationMode": "All"} if takes_all else {"count": pick.choice((1, 1, 1, 2, 2, 3))}
        selectors = cel(*pick.sample(expressions, pick.choice((0, 0, 0, 1, 1, 2))))
        return {
            "deviceClassName": f"{self._name}-{pick.choice(('any', 'any', 'big'))}",
            "selectors": selectors,
            **amount,
        }

    def _claim(self, name):
        pick, requests, names = self._random, [], []
        for number in range(pick.choice((1, 1, 1, 2, 2, 3))):
            names.append(f"r{number}")
            if pick.random() < 0.25:
                # with All in a later alternative, 1.34 goes on with the first one after one device
                alternatives = [
                    {"name": f"a{index}", **self._alternative(may_take_all=index == 0)}
                    for index in range(pick.randint(2, 3))
                ]
                requests.append({"name": f"r{number}", "firstAvailable": alternatives})
                names.append(f"r{number}/a1")
            else:
                admin = {"adminAccess": True} if pick.random() < 0.08 else {}
                requests.append({"name": f"r{number}", "exactly": self._alternative() | admin})
        constraints = [
            {
                "matchAttribute": f"{self._driver}/{attribute}",
                "requests": pick.sample(names, pick.randint(0, len(names))),
            }
            for attribute in pick.sample(("numa", "model", "firmware"), pick.choice((0, 0, 1, 1, 2)))
        ]
        opaque = {"driver": self._driver, "parameters": {"from": "claim"}}
        config = [{"requests": pick.sample(names, pick.randint(0, 1)), "opaque": opaque}] if pick.random() < 0.3 else []
        return claim(name, *requests, constraints=constraints, config=config)
