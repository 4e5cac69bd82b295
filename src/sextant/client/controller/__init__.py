"""The reconciler framework for writing controllers and operators.

A key is never reconciled concurrently, a failed key is retried with backoff, and reconciling starts only after all
caches have synced. It is level-triggered: the reconcile function gets a key or an object, never the event, and must
read the current state. Upstream counterpart: controller-runtime.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from sextant.client.controller._ownership import NotOwnedError as NotOwnedError
    from sextant.client.controller.custom import CustomResource as CustomResource
    from sextant.client.controller.custom import cel as cel
    from sextant.client.controller.custom import crd as crd
    from sextant.client.controller.custom import resource_type as resource_type
    from sextant.client.controller.daemons import DaemonContext as DaemonContext
    from sextant.client.controller.operator import Operator as Operator
    from sextant.client.controller.reconciliation import Context as Context
    from sextant.client.controller.runner import Result as Result
    from sextant.client.controller.runner import Runner as Runner
    from sextant.client.controller.runner import TerminalError as TerminalError
    from sextant.client.controller.webhooks.handlers import AdmissionRequest as AdmissionRequest
    from sextant.client.controller.webhooks.handlers import DeniedError as DeniedError

# Loaded on first use: a controller of the built-in kinds needs only the runner.
_HOMES = {
    "AdmissionRequest": "webhooks.handlers",
    "DeniedError": "webhooks.handlers",
    "Context": "reconciliation",
    "CustomResource": "custom",
    "DaemonContext": "daemons",
    "NotOwnedError": "_ownership",
    "Operator": "operator",
    "Result": "runner",
    "Runner": "runner",
    "TerminalError": "runner",
    "cel": "custom",
    "crd": "custom",
    "resource_type": "custom",
}

__all__ = [
    "AdmissionRequest",
    "Context",
    "CustomResource",
    "DaemonContext",
    "DeniedError",
    "NotOwnedError",
    "Operator",
    "Result",
    "Runner",
    "TerminalError",
    "cel",
    "crd",
    "resource_type",
]


def __getattr__(name: str) -> Any:
    if name not in _HOMES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{_HOMES[name]}"), name)
