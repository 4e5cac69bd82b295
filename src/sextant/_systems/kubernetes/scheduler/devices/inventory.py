"""The devices of all nodes and which of them are in use, with each node's answer to a set of claims cached.

After an allocation, only the nodes that reach its devices are judged again.
"""

from collections import Counter, OrderedDict
from collections.abc import Iterable, Sequence

import numpy as np
from numpy.typing import NDArray

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.kube.apimachinery.cel import Budget, CostLimitError
from sextant._systems.kubernetes.scheduler.columns import Columns, Mask, Numbers
from sextant._systems.kubernetes.scheduler.devices.claims import Choice, Claim, ClaimError
from sextant._systems.kubernetes.scheduler.devices.offers import Offer, Outcome, Reach, Solver
from sextant._systems.kubernetes.scheduler.devices.slices import (
    COST_PER_EVALUATION,
    MAX_COST,
    Device,
    DeviceID,
    SharedCounter,
    Slice,
    pools_of,
)
from sextant._systems.kubernetes.scheduler.selectors import node_terms

MAX_SURVEYS = 32
"""The most sets of claims whose results are kept. Each takes about a kilobyte for a node with devices."""


class Survey:
    """The nodes' outcomes for one set of claims, by slot."""

    def __init__(self, capacity: int, layout: int, offers: dict[Reach, Offer]) -> None:
        self.layout, self.offers = layout, offers
        self.judged_at: NDArray[np.int64] = np.full(capacity, -1)
        """For each node, the inventory's revision when it was last judged."""
        self.outcomes: dict[int, tuple[Offer, Outcome]] = {}
        self.preferences: Numbers = np.zeros(capacity)
        self._reasons: dict[tuple[str, bool], int] = {("", False): 0}
        self._reason_at: NDArray[np.intp] = np.zeros(capacity, dtype=np.intp)

    def record(self, slot: int, offer: Offer, outcome: Outcome) -> None:
        self.outcomes[slot] = offer, outcome
        self.preferences[slot] = outcome.preference
        self._reason_at[slot] = self._reasons.setdefault((outcome.reason, outcome.is_error), len(self._reasons))

    def refusals(self, among: Mask, *, errors: bool) -> list[tuple[str, Mask]]:
        """Return each reason with the nodes that it applies to: either the errors, or the shortages."""
        found = []
        for (reason, is_error), number in self._reasons.items():
            if reason and is_error == errors:
                found.append((reason, (self._reason_at == number) & among))
        return found

    def choices(self, slot: int) -> list[Choice]:
        offer, outcome = self.outcomes[slot]
        return offer.choices(outcome)


class Inventory:
    def __init__(self, columns: Columns) -> None:
        self._columns = columns
        self.slices: dict[str, Slice] = {}
        self._taint_rules: dict[str, JSONMapping] = {}
        self._allocated: Counter[DeviceID] = Counter()
        self._surveys: OrderedDict[tuple[Claim, ...], Survey] = OrderedDict()
        # The layout is which node reaches which device. It is computed on demand, after slices or nodes have changed.
        self._layout = 0
        self._layout_of_nodes: int | None = None
        self._reaches: dict[int, Reach] = {}
        self._slots_of: dict[DeviceID, list[int]] = {}
        # The revision counts the changes of devices in use.
        self._revision = 0
        self._changed_at: NDArray[np.int64] = np.zeros(0, dtype=np.int64)

    def set_slice(self, name: str, document: JSONMapping | None) -> None:
        if document is None:
            self.slices.pop(name, None)
        else:
            self.slices[name] = Slice(document)
        self._layout_of_nodes = None

    def set_taint_rule(self, name: str, document: JSONMapping | None) -> None:
        if document is None:
            self._taint_rules.pop(name, None)
        else:
            self._taint_rules[name] = document["spec"]
        self._surveys.clear()

    def count(self, devices: Iterable[DeviceID], sign: int) -> bool:
        """Count devices as in use once more (``sign`` 1) or once less (-1). Return whether any became free."""
        is_any_freed = False
        self._revision += 1
        for device in devices:
            self._allocated[device] += sign
            if self._allocated[device] == max(sign, 0):
                self._changed_at[self._slots_of.get(device, [])] = self._revision
            if not self._allocated[device]:
                del self._allocated[device]
                is_any_freed = True
        return is_any_freed

    def survey(self, claims: tuple[Claim, ...], among: Mask) -> Survey:
        """Return the outcomes for the claims. Those of the nodes ``among`` are current until anything changes."""
        if self._layout_of_nodes != self._columns.node_version:
            self._lay_out()
        survey = self._surveys.pop(claims, None)
        if survey is None or survey.layout != self._layout:
            offers: dict[Reach, Offer] = {}
            if survey:
                offers = {reach: survey.offers[reach] for reach in survey.offers.keys() & self._reaches.values()}
            survey = Survey(self._columns.capacity, self._layout, offers)
        self._surveys[claims] = survey
        if len(self._surveys) > MAX_SURVEYS:
            self._surveys.popitem(last=False)
        outdated = np.flatnonzero((self._changed_at > survey.judged_at) & among)
        self._judge(claims, survey, outdated.tolist())
        survey.judged_at[outdated] = self._revision
        return survey

    def _judge(self, claims: Sequence[Claim], survey: Survey, slots: Iterable[int]) -> None:
        solver, budget = Solver(), Budget(MAX_COST)
        judged: dict[Offer, Outcome] = {}
        for slot in slots:
            reach = self._reaches[slot]
            offer = survey.offers.get(reach)
            if offer is None:
                offer = survey.offers[reach] = self._offer(claims, reach, budget)
            if offer not in judged:
                judged[offer] = offer.judge(self._allocated, solver)
            survey.record(slot, offer, judged[offer])

    def _offer(self, claims: Sequence[Claim], reach: Reach, budget: Budget) -> Offer:
        try:
            return Offer(claims, reach, list(self._taint_rules.values()), budget)
        except CostLimitError as error:
            limit = f"{MAX_COST} an attempt and {COST_PER_EVALUATION} a device"
            raise ClaimError(f"the selectors exceed the cost limit of {limit}") from error

    def _lay_out(self) -> None:
        columns = self._columns
        devices: dict[int, list[Device]] = {slot: [] for slot in columns.slot_of.values()}
        flaws: dict[int, dict[str, None]] = {slot: {} for slot in devices}
        counters: dict[int, list[SharedCounter]] = {slot: [] for slot in devices}
        self._slots_of = {}
        for pool in pools_of(self.slices[name] for name in sorted(self.slices)):
            for device in pool.devices:
                self._slots_of[device.id] = slots = self._slots_reaching(device)
                for slot in slots:
                    if pool.flaw:
                        flaws[slot][pool.flaw] = None
                    else:
                        devices[slot].append(device)
            for counter, sharing in self._share(pool.counters):
                for slot in sharing:
                    counters[slot].append(counter)
        self._reaches = {
            slot: Reach(tuple(devices[slot]), tuple(flaws[slot]), tuple(counters[slot])) for slot in devices
        }
        self._changed_at = np.where(columns.live, self._revision, -1)
        self._layout += 1
        self._layout_of_nodes = columns.node_version

    def _share(self, counters: Sequence[SharedCounter]) -> list[tuple[SharedCounter, set[int]]]:
        """Return each counter with the nodes that reach a consumer. Using any consumer now concerns all those nodes."""
        shared = [(one, {slot for device in one.consumers for slot in self._slots_of[device]}) for one in counters]
        for counter, slots in shared:
            for device in counter.consumers:
                self._slots_of[device] = list(slots.union(self._slots_of[device]))
        return shared

    def _slots_reaching(self, device: Device) -> list[int]:
        if device.node_name:
            slot = self._columns.slot_of.get(device.node_name)
            return [] if slot is None else [slot]
        slots: list[int] = np.flatnonzero(self._columns.matching(node_terms(device.node_selector))).tolist()
        return slots
