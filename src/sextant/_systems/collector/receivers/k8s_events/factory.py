"""The factory of ``k8s_events``."""

from functools import partial

from sextant._systems.collector.component import Signal, Stability, receiver
from sextant._systems.collector.receivers.k8s_events.receiver import EventsConfig, build
from sextant._systems.collector.receivers.leader_election import elected

FACTORY = receiver("k8s_events", EventsConfig, partial(elected, build), {Signal.LOGS: Stability.ALPHA})
