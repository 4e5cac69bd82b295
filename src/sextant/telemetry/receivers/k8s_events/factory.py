"""The factory of ``k8s_events``."""

from functools import partial

from sextant.telemetry.component import Signal, Stability, receiver
from sextant.telemetry.receivers.k8s_events.receiver import EventsConfig, build
from sextant.telemetry.receivers.leader_election import elected

FACTORY = receiver("k8s_events", EventsConfig, partial(elected, build), {Signal.LOGS: Stability.ALPHA})
