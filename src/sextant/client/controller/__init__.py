"""The framework for operators. Upstream counterpart: controller-runtime."""

from sextant._shared.kube.client.controller.custom import CustomResource, cel, crd, definition_of, resource_type
from sextant._shared.kube.client.controller.daemons import DaemonContext
from sextant._shared.kube.client.controller.operator import Operator
from sextant._shared.kube.client.controller.ownership import NotOwnedError
from sextant._shared.kube.client.controller.reconciliation import Context
from sextant._shared.kube.client.controller.runner import Result, Runner, TerminalError
from sextant._shared.kube.client.controller.webhooks.handlers import AdmissionRequest, DeniedError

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
    "definition_of",
    "resource_type",
]
