"""The kube-scheduler-wasm-extension ABI: calls take no arguments, and the guest fetches data as protobuf."""

import logging
from collections.abc import Callable
from enum import IntEnum

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.kube.apimachinery.protobuf import encode_message
from sextant._shared.wasm.errors import WasmError
from sextant._shared.wasm.guest import Guest, HostFunctions, Limits, Module
from sextant._systems.kubernetes.scheduler.columns import Columns, NodeSlot

LOG_LINES = 20
"""The maximum number of guest log lines per pod."""
NODE_FIELDS = frozenset(
    {"spec"}
    | {f"metadata.{key}" for key in ("uid", "labels", "annotations")}
    | {f"status.{key}" for key in ("allocatable", "capacity", "addresses", "images", "nodeInfo")}
)
"""The node fields visible to a guest. Fields that change with each heartbeat are excluded."""
_CORE = "k8s.io.api.core.v1."
_LEVELS = {0: logging.INFO, 1: logging.WARNING}

logger = logging.getLogger("sextant.scheduler.wasm")


class Code(IntEnum):
    """The scheduling framework's status codes."""

    SUCCESS = 0
    ERROR = 1
    UNSCHEDULABLE = 2
    UNRESOLVABLE = 3
    WAIT = 4
    SKIP = 5


class SchedulerGuest(Guest):
    """A WebAssembly guest instance. Its attributes hold the next call's inputs and the last call's outputs."""

    def __init__(self, module: Module, limits: Limits, config: str, severity: int) -> None:
        self.config, self.severity = config, severity
        self.columns = Columns()
        self.pod: JSONMapping = {}
        self.node = self.reason = ""
        self.scores: dict[str, int] = {}
        """The scores of the feasible nodes, by name."""
        self.only_nodes: set[str] = set()
        self.lines_logged = 0
        super().__init__(module, limits)

    def ask(self, point: str, *expected: Code) -> tuple[Code, int]:
        """Call the guest's extension point; return the status code and the integer result packed with it.

        The remaining arguments are the status codes accepted besides success. An extension point that the module does
        not export counts as a success.

        Raises:
            WasmError: the guest returned another status code.

        """
        self.reason = ""
        number, code = divmod(self.call(point) if point in self.module.functions else 0, 1 << 32)
        if point == "permit":
            number, code = code, number
        if code and code not in expected:
            raise WasmError(f"{point}: {self.reason or f'status {code}'}")
        return Code(code), number

    def give_node(self, name: int, size: int, *buffer: int) -> int:
        node = self._node_named(name, size)
        return self.memory.offer(encode_message(f"{_CORE}Node", _document(node)) if node else b"", *buffer)

    def give_images(self, name: int, size: int, *buffer: int) -> int:
        node = self._node_named(name, size)
        states = {
            image: {"Size": size, "NumNodes": sum(image in other.images for _, other in self.columns.indexed_slots())}
            for image, size in (node.images.items() if node else ())
        }
        return self.memory.offer(msgspec.json.encode(states), *buffer)

    def node_list(self) -> bytes:
        return encode_message(
            f"{_CORE}NodeList", {"items": [_document(node) for _, node in self.columns.indexed_slots()]}
        )

    def take_reason(self, *text: int) -> None:
        self.reason = self.memory.text(*text)

    def take_node_names(self, *names: int) -> None:
        self.only_nodes = set(self.memory.read(*names).decode().split("\0")) - {""}

    def take_scores(self, *document: int) -> None:
        self.scores |= msgspec.json.decode(self.memory.read(*document), type=dict[str, int] | None) or {}

    def log(self, severity: int, *texts: int) -> None:
        self.lines_logged += 1
        if severity >= self.severity and self.lines_logged <= LOG_LINES:
            parts = [self.memory.text(*texts[at : at + 2]) for at in range(0, len(texts), 2)]
            logger.log(_LEVELS.get(severity, logging.ERROR), "%r", " ".join(parts).replace("\0", " "))

    def _node_named(self, *name: int) -> NodeSlot | None:
        slot = self.columns.slot_of.get(self.memory.text(*name))
        return None if slot is None else self.columns.node(slot)


def _document(node: NodeSlot) -> JSONObject:
    document: JSONObject = {"metadata": {"name": node.name}, "spec": node.fields.get("spec", {}), "status": {}}
    for path in node.fields.keys() & NODE_FIELDS - {"spec"}:
        part, key = path.split(".")
        document[part][key] = node.fields[path]
    return document


def _giving(content: Callable[[SchedulerGuest], bytes]) -> Callable[..., int]:
    return lambda guest, *buffer: guest.memory.offer(content(guest), *buffer)


def _unsupported(_guest: SchedulerGuest, *_arguments: int) -> None:
    raise WasmError("waiting pods and preemption are not offered to modules")


HOST: HostFunctions = {
    "k8s.io/api": {"node": SchedulerGuest.give_node, "nodeList": _giving(SchedulerGuest.node_list)},
    "k8s.io/klog": {"log": SchedulerGuest.log, "logs": SchedulerGuest.log, "severity": lambda guest: guest.severity},
    "k8s.io/scheduler": {
        "get_config": _giving(lambda guest: guest.config.encode()),
        "currentPod": _giving(lambda guest: encode_message(f"{_CORE}Pod", guest.pod)),
        "currentNodeName": _giving(lambda guest: guest.node.encode()),
        "filteredNodeList": _giving(lambda guest: msgspec.json.encode(list(guest.scores))),
        "nodeScoreList": _giving(lambda guest: msgspec.json.encode(guest.scores)),
        "nodeImageStates": SchedulerGuest.give_images,
        "result.status_reason": SchedulerGuest.take_reason,
        "result.node_names": SchedulerGuest.take_node_names,
        "result.normalized_score_list": SchedulerGuest.take_scores,
        "handle.eventrecorder.eventf": lambda guest, *event: guest.log(0, *event),
        **dict.fromkeys(
            ("targetPod", "nodeToStatusMap", "result.cluster_events", "result.nominated_node_name"), _unsupported
        ),
        **dict.fromkeys(("handle.reject_waiting_pod", "handle.get_waiting_pod"), _unsupported),
    },
}
