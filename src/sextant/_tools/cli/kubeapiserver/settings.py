"""Converts kube-apiserver's flags to the configurations of the store and the API server."""

import logging
import math
from ipaddress import ip_address
from pathlib import Path
from typing import Any

from sextant._cluster.installed import installed
from sextant._shared.kube.kinds.ip_families import IPV4, IPV6, family_of, parse_ranges
from sextant._shared.wire import jws
from sextant._shared.wire.http.server import TCPListener
from sextant._shared.wire.limits import H2Limits, Limits
from sextant._systems.etcd.factory import StoreConfig
from sextant._systems.kubernetes.apiserver.admission.config import (
    AdmissionConfig,
    installed_rules,
    read_admission_settings,
)
from sextant._systems.kubernetes.apiserver.assembly import FeaturesConfig
from sextant._systems.kubernetes.apiserver.audit.log import AuditConfig
from sextant._systems.kubernetes.apiserver.audit.policy import read_audit_policy
from sextant._systems.kubernetes.apiserver.authn.config import AuthenticationConfig, read_authentication_config
from sextant._systems.kubernetes.apiserver.configfiles import read_section
from sextant._systems.kubernetes.apiserver.factory import ServerConfig
from sextant._systems.kubernetes.apiserver.handlers.watch import MINIMUM_TIMEOUT_SECONDS
from sextant._systems.kubernetes.apiserver.objects.allocators import ServiceRanges
from sextant._systems.kubernetes.apiserver.persistence.ciphers import read_encryption_config
from sextant._systems.kubernetes.apiserver.request.chain import REQUEST_TIMEOUT_SECONDS
from sextant._systems.kubernetes.apiserver.server import ApiServerConfig
from sextant._tools.cli.durations import parse_duration
from sextant._tools.cli.kubeapiserver.flags import WITHOUT_EFFECT, Flags
from sextant._tools.cli.kubeapiserver.host_address import host_address
from sextant._tools.cli.kubeapiserver.keys import contents, credentials, serving_tls
from sextant._tools.cli.kubeapiserver.profile import is_log_discarded, read_profile
from sextant._tools.cli.kubeapiserver.reasons import REASONS

_MODES = frozenset({"AlwaysAllow", "AlwaysDeny", "Node", "RBAC"})
_log = logging.getLogger("sextant.run")


def systems(flags: Flags, *, with_add_ons: bool = True) -> dict[str, Any]:
    flags.require(
        "etcd-servers", "service-account-issuer", "service-account-key-file", "service-account-signing-key-file"
    )
    flags.together("etcd-certfile", "etcd-keyfile")
    for name in sorted(flags.given.keys() & WITHOUT_EFFECT.keys()):
        _log.warning("--%s=%s has no effect on this server (%s)", name, flags.text(name), REASONS[name])
    edges, core = _edges(flags, with_add_ons=with_add_ons), _core(flags)
    store = StoreConfig(
        endpoints=flags.listed("etcd-servers"),
        ca_file=flags.text("etcd-cafile"),
        cert_file=flags.text("etcd-certfile"),
        key_file=flags.text("etcd-keyfile"),
        request_timeout_seconds=core.request_timeout_seconds,
    )
    return {"store": store, "apiserver": ServerConfig(core, edges)}


def _core(flags: Flags) -> ApiServerConfig:
    ranges = _service_ranges(flags)
    advertised, encryption = advertised_address(flags), flags.text("encryption-provider-config")
    tls = serving_tls(flags, [str(ranges.cluster_ips.network_address + 1), *(advertised[:1] if advertised else ())])
    streams = flags.parsed("http2-max-streams-per-connection", _count) or H2Limits().concurrent_streams
    profile, notices = read_profile(flags)
    for notice in notices:
        _log.warning("%s", notice)
    return ApiServerConfig(
        [TCPListener(str(flags.parsed("bind-address", ip_address)), flags.parsed("secure-port", _port), tls)],
        Limits(h2=H2Limits(concurrent_streams=streams), http2=not flags.switch("disable-http2-serving")),
        ranges,
        apply_leaves_null=True,
        compaction_interval_seconds=flags.parsed("etcd-compaction-interval", parse_duration),
        encryption=read_encryption_config(Path(encryption)) if encryption else None,
        shared_store=True,
        profile=profile,
        notices=tuple(notices) if is_log_discarded() else (),
        event_ttl_seconds=math.ceil(flags.parsed("event-ttl", _duration)),
        request_timeout_seconds=_timeout(flags, "request-timeout", REQUEST_TIMEOUT_SECONDS),
        min_watch_seconds=_timeout(flags, "min-request-timeout", MINIMUM_TIMEOUT_SECONDS),
    )


def _service_ranges(flags: Flags) -> ServiceRanges:
    primary, *secondary = flags.parsed("service-cluster-ip-range", parse_ranges)
    advertised = advertised_address(flags)
    if advertised and (family_of(primary), family_of(advertised[0])) == (IPV6, IPV4):
        cause = f'service IP family "{primary}" must match public address family "{advertised[0]}"'
        raise flags.invalid("service-cluster-ip-range", cause)
    ports = flags.parsed("service-node-port-range", _port_range)
    return ServiceRanges(primary, *ports, secondary_cluster_ips=secondary[0] if secondary else None)


def _edges(flags: Flags, *, with_add_ons: bool) -> FeaturesConfig:
    modes, issuers = flags.listed("authorization-mode"), tuple(flags.given["service-account-issuer"])
    if not modes or not _MODES.issuperset(modes):
        raise flags.invalid("authorization-mode", f"want some of {', '.join(sorted(_MODES))}")
    if not set(jws.ALGORITHMS).issuperset(flags.listed("oidc-signing-algs")):
        raise flags.invalid("oidc-signing-algs", f"want some of {', '.join(jws.ALGORITHMS)}")
    limits = flags.parsed("max-requests-inflight", _count), flags.parsed("max-mutating-requests-inflight", _count)
    return FeaturesConfig(
        advertise=_endpoint(flags),
        token_file=Path(flags.text("token-auth-file")) if contents(flags, "token-auth-file") else None,
        issuer=issuers[0],
        former_issuers=issuers[1:],
        audiences=flags.listed("api-audiences"),
        # As upstream: where everybody may do everything, they must at least be somebody.
        allow_anonymous=flags.switch("anonymous-auth") and "AlwaysAllow" not in modes,
        authorization="AlwaysAllow" not in modes,
        authorizers=frozenset(modes),
        admission=_admission(flags, with_add_ons=with_add_ons),
        credentials=credentials(flags),
        bootstrap_tokens=flags.switch("enable-bootstrap-token-auth"),
        authentication=_authentication(flags),
        jwt_algorithms=flags.listed("oidc-signing-algs") if flags.text("oidc-issuer-url") else jws.ALGORITHMS,
        audit=_audit(flags),
        seats=sum(limits) if flags.switch("enable-priority-and-fairness") else 0,
        max_in_flight=limits,
    )


def _admission(flags: Flags, *, with_add_ons: bool) -> AdmissionConfig:
    enabled, disabled = (frozenset(flags.listed(f"{verb}-admission-plugins")) for verb in ("enable", "disable"))
    if enabled & disabled:
        raise flags.invalid("disable-admission-plugins", f"{min(enabled & disabled)} is enabled too")
    file = flags.text("admission-control-config-file")
    return AdmissionConfig(
        installed_rules(installed()) if with_add_ons else (),
        read_admission_settings(Path(file)) if file else {},
        enabled if flags.switch("allow-privileged") else enabled | {"DenyPrivileged"},
        disabled | ({"NodeRestriction"} - enabled),
    )


def _authentication(flags: Flags) -> AuthenticationConfig:
    file = flags.text("authentication-config")
    if any(name.startswith("oidc-") and flags.text(name) for name in flags.given):
        flags.require("oidc-issuer-url", "oidc-client-id")
    else:
        return read_authentication_config(Path(file)) if file else AuthenticationConfig()
    if file:
        raise flags.invalid("authentication-config", "the file and the oidc-* flags are mutually exclusive")
    url, claim = flags.text("oidc-issuer-url"), flags.text("oidc-username-claim")
    prefix = flags.text("oidc-username-prefix") or ("" if claim == "email" else f"{url}#")
    mappings = {"username": {"claim": claim, "prefix": "" if prefix == "-" else prefix}}
    if flags.text("oidc-groups-claim"):
        mappings["groups"] = {"claim": flags.text("oidc-groups-claim"), "prefix": flags.text("oidc-groups-prefix")}
    required = (claim.partition("=") for claim in flags.given.get("oidc-required-claim", ()))
    authority = contents(flags, "oidc-ca-file").decode(errors="replace")
    jwt = {
        "issuer": {"url": url, "audiences": [flags.text("oidc-client-id")], "certificateAuthority": authority},
        "claimMappings": mappings,
        "claimValidationRules": [{"claim": name, "requiredValue": value} for name, _, value in required],
    }
    return read_section({"jwt": [jwt]}, AuthenticationConfig, "the oidc-* flags")


def _audit(flags: Flags) -> AuditConfig | None:
    policy, path = flags.text("audit-policy-file"), flags.text("audit-log-path")
    if not (policy and path):
        if policy or path:
            _log.warning("no audit events are recorded without both --audit-policy-file and --audit-log-path")
        return None
    megabytes, backups, days = (flags.parsed(f"audit-log-max{name}", int) for name in ("size", "backup", "age"))
    return AuditConfig(read_audit_policy(Path(policy)), Path(path), megabytes << 20, backups, days)


def advertised_address(flags: Flags) -> tuple[str, int] | None:
    address = flags.parsed("advertise-address" if flags.text("advertise-address") else "bind-address", ip_address)
    if address.is_unspecified:
        address = flags.parsed("bind-address", ip_address)
    if address.is_unspecified:
        address = host_address(address.version) or address
    return None if address.is_loopback or address.is_unspecified else (str(address), flags.parsed("secure-port", _port))


def _endpoint(flags: Flags) -> tuple[str, int] | None:
    """Return this server's address and port in the ``kubernetes`` Service, if it is to have any."""
    reconciler = flags.choice("endpoint-reconciler-type", "lease", "master-count", "none", "")
    if reconciler == "none":
        return None
    if reconciler == "master-count":
        _log.warning("--endpoint-reconciler-type=master-count is taken as lease")
    if (advertised := advertised_address(flags)) is None:
        _log.warning("the kubernetes Service gets no endpoint: name an address that pods reach in --advertise-address")
    return advertised


def _count(text: str) -> int:
    if int(text) < 0:
        raise ValueError("can not be negative value")
    return int(text)


def _duration(text: str) -> float:
    if (seconds := parse_duration(text)) < 0:
        raise ValueError("can not be negative value")
    return seconds


def _timeout(flags: Flags, name: str, default_seconds: float) -> float:
    """Return a timeout flag in seconds. Zero, which kube-apiserver accepts, gives the default and a warning."""
    if seconds := flags.parsed(name, _duration):
        return seconds
    _log.warning("--%s=0 has no effect on this server, which uses %g seconds", name, default_seconds)
    return default_seconds


def _port(text: str) -> int:
    if not 0 < int(text) < 65536:
        raise ValueError("must be between 1 and 65535, inclusive")
    return int(text)


def _port_range(text: str) -> tuple[int, int]:
    first, _, last = text.partition("-")
    if _port(first) > _port(last or first):
        raise ValueError("end port cannot be less than start port")
    return int(first), int(last or first)
