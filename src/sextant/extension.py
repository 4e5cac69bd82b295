"""Extension API servers and admission rules."""

from sextant._shared.kube.apimachinery.admission import (
    KIND,
    AdmissionRule,
    DeniedError,
    Objects,
    Precondition,
    Review,
    RuleFunction,
    admission_rule,
)
from sextant._systems.kubernetes.extension import (
    ApiGroup,
    Call,
    ExtensionServer,
    Mounted,
    Object,
    ServerOptions,
    Source,
    can_mount,
    main,
)

__all__ = [
    "KIND",
    "AdmissionRule",
    "ApiGroup",
    "Call",
    "DeniedError",
    "ExtensionServer",
    "Mounted",
    "Object",
    "Objects",
    "Precondition",
    "Review",
    "RuleFunction",
    "ServerOptions",
    "Source",
    "admission_rule",
    "can_mount",
    "main",
]
