"""The analyzers' messages, with the names, codes and levels of ``istioctl analyze``."""

from typing import Final, NamedTuple

from sextant._systems.mesh.model.config import Config

LEVELS: Final = ("Info", "Warning", "Error")
CODES: Final = {
    "Deprecated": ("IST0002", "Warning"),
    "ReferencedResourceNotFound": ("IST0101", "Error"),
    "NamespaceNotInjected": ("IST0102", "Info"),
    "PodMissingProxy": ("IST0103", "Warning"),
    "SchemaValidationError": ("IST0106", "Error"),
    "MisplacedAnnotation": ("IST0107", "Warning"),
    "UnknownAnnotation": ("IST0108", "Warning"),
    "ConflictingMeshGatewayVirtualServiceHosts": ("IST0109", "Error"),
    "ConflictingSidecarWorkloadSelectors": ("IST0110", "Error"),
    "MultipleSidecarsWithoutWorkloadSelectors": ("IST0111", "Error"),
    "VirtualServiceDestinationPortSelectorRequired": ("IST0112", "Error"),
    "PortNameIsNotUnderNamingConvention": ("IST0118", "Info"),
    "NamespaceMultipleInjectionLabels": ("IST0123", "Warning"),
    "InvalidAnnotation": ("IST0125", "Warning"),
    "NoMatchingWorkloadsFound": ("IST0127", "Warning"),
    "NoServerCertificateVerificationDestinationLevel": ("IST0128", "Warning"),
    "NoServerCertificateVerificationPortLevel": ("IST0129", "Warning"),
    "VirtualServiceUnreachableRule": ("IST0130", "Warning"),
    "VirtualServiceIneffectiveMatch": ("IST0131", "Info"),
    "VirtualServiceHostNotFoundInGateway": ("IST0132", "Warning"),
    "SchemaWarning": ("IST0133", "Warning"),
    "ServiceEntryAddressesRequired": ("IST0134", "Warning"),
    "DeprecatedAnnotation": ("IST0135", "Info"),
    "GatewayDuplicateCertificate": ("IST0138", "Warning"),
    "IngressRouteRulesNotAffected": ("IST0140", "Warning"),
    "InvalidApplicationUID": ("IST0144", "Warning"),
    "ConflictingGateways": ("IST0145", "Error"),
    "ImageAutoWithoutInjectionError": ("IST0147", "Error"),
    "JwtClaimBasedRoutingWithoutRequestAuthN": ("IST0149", "Error"),
    "ExternalNameServiceTypeInvalidPortName": ("IST0150", "Warning"),
    "EnvoyFilterUsesRelativeOperation": ("IST0151", "Warning"),
    "EnvoyFilterUsesReplaceOperationIncorrectly": ("IST0152", "Error"),
    "EnvoyFilterUsesAddOperationIncorrectly": ("IST0153", "Error"),
    "EnvoyFilterUsesRemoveOperationIncorrectly": ("IST0154", "Error"),
    "EnvoyFilterUsesRelativeOperationWithProxyVersion": ("IST0155", "Warning"),
    "ConflictingTelemetryWorkloadSelectors": ("IST0159", "Error"),
    "MultipleTelemetriesWithoutWorkloadSelectors": ("IST0160", "Error"),
    "InvalidGatewayCredential": ("IST0161", "Error"),
    "GatewayPortNotDefinedOnService": ("IST0162", "Warning"),
    "ReferencedInternalGateway": ("IST0165", "Warning"),
    "IneffectivePolicy": ("IST0167", "Warning"),
    "NegativeConditionStatus": ("IST0171", "Warning"),
    "DestinationRuleSubsetNotSelectPods": ("IST0173", "Error"),
    "UnknownDestinationRuleHost": ("IST0174", "Warning"),
    "ConflictingServiceEntryProtocol": ("IST0177", "Warning"),
}


class Finding(NamedTuple):
    """An analysis message. ``name`` is a key of ``CODES``."""

    name: str
    message: str

    @property
    def code(self) -> str:
        return CODES[self.name][0]

    @property
    def level(self) -> str:
        return CODES[self.name][1]

    def line(self, config: Config) -> str:
        return f"{self.level} [{self.code}] ({config.origin}) {self.message}"


def missing(what: str, name: str) -> Finding:
    return Finding("ReferencedResourceNotFound", f'Referenced {what} not found: "{name}"')
