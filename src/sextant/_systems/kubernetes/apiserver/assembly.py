"""Wires authentication, authorization, admission, discovery and the subresources into an API server."""

from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from sextant._shared.foundation.clock import real_time
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.jws import ALGORITHMS
from sextant._systems.kubernetes.apiserver.admission.builtin import optional_plugins
from sextant._systems.kubernetes.apiserver.admission.config import AdmissionConfig
from sextant._systems.kubernetes.apiserver.admission.config_cache import follow
from sextant._systems.kubernetes.apiserver.admission.listers import ObjectLister
from sextant._systems.kubernetes.apiserver.admission.matching import Matcher
from sextant._systems.kubernetes.apiserver.admission.plugins.autoprovision import NamespaceAutoProvision
from sextant._systems.kubernetes.apiserver.admission.plugins.certificates import SignerPermission
from sextant._systems.kubernetes.apiserver.admission.plugins.devices import DeviceChecks
from sextant._systems.kubernetes.apiserver.admission.plugins.limited_resources import read_limited_resources
from sextant._systems.kubernetes.apiserver.admission.plugins.placement import PodNodeSelector
from sextant._systems.kubernetes.apiserver.admission.plugins.quota import ResourceQuota
from sextant._systems.kubernetes.apiserver.admission.rules import RulePlugin
from sextant._systems.kubernetes.apiserver.admission.versions import VersionConverter
from sextant._systems.kubernetes.apiserver.aggregation.local import AutoRegisterController
from sextant._systems.kubernetes.apiserver.aggregation.remote import RemoteAvailabilityController
from sextant._systems.kubernetes.apiserver.audit.events import Auditor
from sextant._systems.kubernetes.apiserver.audit.log import AuditConfig, AuditLog
from sextant._systems.kubernetes.apiserver.authn.chain import AudienceAgnosticTokens, RequestAuthenticator, TokenChain
from sextant._systems.kubernetes.apiserver.authn.config import Anonymous, AuthenticationConfig
from sextant._systems.kubernetes.apiserver.authn.impersonation import Impersonation
from sextant._systems.kubernetes.apiserver.authn.keyset import IssuerDiscovery
from sextant._systems.kubernetes.apiserver.authn.oidc import OIDCTokens
from sextant._systems.kubernetes.apiserver.authn.revocation import NodeRevocation
from sextant._systems.kubernetes.apiserver.authn.serviceaccount import ISSUER, ServiceAccountTokens, TokenIssuer
from sextant._systems.kubernetes.apiserver.authn.tokens import BootstrapTokens, StaticTokens, TokenAuthenticator
from sextant._systems.kubernetes.apiserver.authz.admission import NodeRestriction, RBACEscalation
from sextant._systems.kubernetes.apiserver.authz.aggregation import ClusterRoleAggregationController
from sextant._systems.kubernetes.apiserver.authz.index import (
    CLUSTER_ROLE_BINDINGS,
    CLUSTER_ROLES,
    GROUP,
    ROLE_BINDINGS,
    ROLES,
    RoleIndex,
)
from sextant._systems.kubernetes.apiserver.authz.node import NodeAuthorizer, NodeIndex
from sextant._systems.kubernetes.apiserver.authz.rbac import EscalationGuard, RBACAuthorizer, UnionAuthorizer
from sextant._systems.kubernetes.apiserver.authz.reviews import ReviewHandlers
from sextant._systems.kubernetes.apiserver.bootstrap import Bootstrap, BootstrapConfig
from sextant._systems.kubernetes.apiserver.cluster_keys import require_cluster_keys
from sextant._systems.kubernetes.apiserver.crd.admission import CustomResourceAdmission
from sextant._systems.kubernetes.apiserver.crd.controller import CRDController
from sextant._systems.kubernetes.apiserver.dialer import Dialer
from sextant._systems.kubernetes.apiserver.discovery import Discovery
from sextant._systems.kubernetes.apiserver.docker_inventory import DockerInventoryHandler
from sextant._systems.kubernetes.apiserver.endpoint_reconciler import EndpointReconciler
from sextant._systems.kubernetes.apiserver.features import Feature
from sextant._systems.kubernetes.apiserver.flowcontrol.filter import FlowControl
from sextant._systems.kubernetes.apiserver.flowcontrol.max_inflight import MaxInFlight
from sextant._systems.kubernetes.apiserver.flows.handler import FlowsHandler
from sextant._systems.kubernetes.apiserver.ip_addresses import IPAddressPublisher
from sextant._systems.kubernetes.apiserver.migrations.steps import migrate_objects
from sextant._systems.kubernetes.apiserver.objects.contract import Observer, WatchEvent
from sextant._systems.kubernetes.apiserver.objects.lookup import RegistryLookup
from sextant._systems.kubernetes.apiserver.openapi.handler import OpenAPI
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._systems.kubernetes.apiserver.pki.credentials import Credentials
from sextant._systems.kubernetes.apiserver.podsecurity.admission import PodSecurity
from sextant._systems.kubernetes.apiserver.policies.checks import ExpressionChecks
from sextant._systems.kubernetes.apiserver.policies.dispatcher import PolicyDispatcher
from sextant._systems.kubernetes.apiserver.policies.mutating import MutatingPolicies
from sextant._systems.kubernetes.apiserver.policies.parameters import ParamResolver
from sextant._systems.kubernetes.apiserver.policies.typechecking import TypeCheckingController
from sextant._systems.kubernetes.apiserver.policies.validating import ValidatingPolicies
from sextant._systems.kubernetes.apiserver.proxy.kubelets import KubeletClients
from sextant._systems.kubernetes.apiserver.request.authorization import Authorizer
from sextant._systems.kubernetes.apiserver.request.served import ServedResources
from sextant._systems.kubernetes.apiserver.server import ApiServer
from sextant._systems.kubernetes.apiserver.subresources.connect import admit_connections
from sextant._systems.kubernetes.apiserver.subresources.pods import PodSubresources
from sextant._systems.kubernetes.apiserver.subresources.scale import ScaleHandlers
from sextant._systems.kubernetes.apiserver.subresources.streams import StreamHandlers
from sextant._systems.kubernetes.apiserver.subresources.tokens import TokenRequests
from sextant._systems.kubernetes.apiserver.token_revocation import revoke_former_tokens
from sextant._systems.kubernetes.apiserver.webhooks.admission import (
    MutatingWebhooks,
    ValidatingWebhooks,
    WebhookDispatcher,
)
from sextant._systems.kubernetes.apiserver.webhooks.calls import WebhookClient
from sextant._systems.kubernetes.apiserver.webhooks.credentials import read_credentials
from sextant._systems.kubernetes.apiserver.webhooks.services import ServiceResolver

# One step here does the work of these hooks of kube-apiserver, for which installers wait by name.
_BOOTSTRAP_CHECKS = (
    "poststarthook/bootstrap",
    "poststarthook/bootstrap-controller",
    "poststarthook/rbac/bootstrap-roles",
    "poststarthook/scheduling/bootstrap-system-priority-classes",
)


@dataclass(frozen=True, slots=True)
class FeaturesConfig:
    """Settings of authentication, authorization, admission and the other features around the generic server.

    ``pki`` may be None in tests: the server then generates a signing key and cannot reach kubelets that require a
    client certificate. ``advertise`` is the address and port at which pods reach the server.
    """

    pki: ClusterPKI | None = None
    advertise: tuple[str, int] | None = None
    token_file: Path | None = None
    issuer: str = ISSUER
    allow_anonymous: bool = True
    authorization: bool = True
    admission: AdmissionConfig = field(default_factory=AdmissionConfig)
    credentials: Credentials | None = None
    """Used instead of ``pki`` when the cluster's keys and nodes are managed externally."""
    authorizers: frozenset[str] = frozenset({"RBAC", "Node"})
    former_issuers: tuple[str, ...] = ()
    audiences: tuple[str, ...] = ()
    """The API server's token audiences. Defaults to the issuers."""
    bootstrap_tokens: bool = True
    authentication: AuthenticationConfig = field(default_factory=AuthenticationConfig)
    jwt_algorithms: tuple[str, ...] = ALGORITHMS
    audit: AuditConfig | None = None
    seats: int = 600
    """Maximum number of concurrent requests. 0 disables API Priority and Fairness."""
    system_roles: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Additional bootstrap RBAC rules, keyed by user name; see ``BootstrapConfig``."""
    endpoint: tuple[str, int] | None = None
    """On a shared store, this server's address and port in the kubernetes Service. Defaults to ``advertise``."""
    fallback_definitions: tuple[JSONObject, ...] = ()
    """CRDs that are served without being stored, so that a chart can still install its own of the same name."""
    has_cluster_dns: bool = True
    has_storage_class: bool = True
    on_assembled: Callable[[ApiServer, CRDController], Awaitable[None]] | None = None
    """Called before the server serves its first request."""
    is_copy: bool = False
    """Deprecated: the same as no ``features`` and a ``dialer`` that refuses all."""
    features: Collection[Feature] = frozenset(Feature)
    dialer: Dialer | None = None
    """Used instead of the server's own, which reaches any host."""
    max_in_flight: tuple[int, int] = field(default=(0, 0), kw_only=True)
    """Without ``seats``, the limits on concurrent read-only and mutating requests. 0 is no limit."""
    is_supervised: bool = field(default=False, kw_only=True)
    """Whether the server is part of a cluster of ``sextant up``, with its bundled parts."""


class ControlPlaneFeatures:
    """Installs authentication, authorization and the other features into a server (see server.Extension).

    Call ``close`` after the server has stopped.
    """

    def __init__(self, config: FeaturesConfig | None = None) -> None:
        self.config = config or FeaturesConfig()
        if self.config.is_copy:
            self.config = replace(self.config, features=(), dialer=Dialer(refuses_all=True))
        pki = self.config.pki
        self._credentials = self.config.credentials or (Credentials.of(pki) if pki else Credentials())
        self.roles = RoleIndex()
        self.nodes = NodeIndex()
        self._kubelets: KubeletClients | None = None
        self._audit_log: AuditLog | None = None
        self._calls: WebhookClient | None = None
        self._endpoints: EndpointReconciler | None = None

    async def __call__(self, server: ApiServer) -> None:
        if server.config.shared_store and self.config.pki and not self.config.credentials:
            await require_cluster_keys(server, self._credentials, self.config.pki.ca_file.parent)
        if self.config.pki:
            await revoke_former_tokens(server, self.config.pki.ca_file.parent)
        features = self.config.features
        server.dialer = self.config.dialer or server.dialer
        if Feature.BOOTSTRAP in features:
            await migrate_objects(server, is_supervised=self.config.is_supervised)
            bootstrap = Bootstrap(server.registry, self._bootstrap_config(server), server.clock)
            server.routes.readiness |= dict.fromkeys(
                _BOOTSTRAP_CHECKS, lambda: None if bootstrap.is_done else "not finished"
            )
            await bootstrap.run()
        modes: dict[str, Authorizer] = {"RBAC": RBACAuthorizer(self.roles), "Node": NodeAuthorizer(self.nodes)}
        authorizer = UnionAuthorizer([mode for name, mode in modes.items() if name in self.config.authorizers])
        if self.config.authorization:
            server.chain.authorizer = authorizer
        if Feature.ROLES in features:
            await self._follow(server)
        services = ServiceResolver(ObjectLister(server.registry), server.rng, server.dialer)
        calls = self._calls = WebhookClient(services, server.clock) if Feature.WEBHOOKS in features else None
        fallbacks = self.config.fallback_definitions
        custom = CRDController(server.registry, server.builder, server.clock, server.spawn, calls, fallbacks)
        self._add_authentication(server)
        await NodeRevocation().install(server)
        await self._add_admission(server, authorizer, custom, calls)
        self._add_documents(server, custom)
        ScaleHandlers(server.environment, custom.scale_paths).install(server.routes)
        await custom.start()
        if self.config.on_assembled is not None:
            await self.config.on_assembled(server, custom)
        await self._start_controllers(server, services, custom)
        if self.config.seats:
            await FlowControl(server, self.config.seats).start()
        else:
            server.routes.middlewares.append(MaxInFlight(*self.config.max_in_flight))
        if self._kubelets is not None:
            server.routes.middlewares.append(FlowsHandler(server, self._kubelets))
            server.routes.middlewares.append(DockerInventoryHandler(server, self._kubelets))
        if self.config.audit is not None:
            self._audit_log = AuditLog(self.config.audit, server.clock)
            server.chain.auditor = Auditor(self.config.audit.policy, self._audit_log)

    async def _start_controllers(self, server: ApiServer, services: ServiceResolver, custom: CRDController) -> None:
        features = self.config.features
        if Feature.AGGREGATION in features:
            await RemoteAvailabilityController(server, services, self._credentials.front_proxy).start()
            await AutoRegisterController(server).start()
        if Feature.POLICY_TYPE_CHECKING in features:
            await TypeCheckingController(server.registry, custom.openapi).start(server.spawn)
        if Feature.IP_ADDRESSES in features:
            await IPAddressPublisher(server).start()

    async def announce(self, server: ApiServer) -> None:
        """Add this API server to the endpoints of the ``kubernetes`` Service, if several servers share the store.

        Call it once the server listens.
        """
        if server.config.shared_store and (address := self.config.endpoint or self.config.advertise):
            self._endpoints = EndpointReconciler(server, address)
            await self._endpoints.start()

    async def withdraw(self) -> None:
        """Remove the server from the endpoints of the kubernetes Service.

        Call it before the server stops. Idempotent.
        """
        endpoints, self._endpoints = self._endpoints, None
        if endpoints is not None:
            await endpoints.withdraw()

    async def close(self) -> None:
        """Close the audit log and the connections to kubelets and webhooks. Idempotent."""
        if self._audit_log is not None:
            self._audit_log.close()
        if self._calls is not None:
            await self._calls.close()
        if self._kubelets is not None:
            await self._kubelets.close()

    def _bootstrap_config(self, server: ApiServer) -> BootstrapConfig:
        network, credentials = server.config.service_ranges.cluster_ips, self._credentials
        return BootstrapConfig(
            service_network=str(network),
            secondary_service_network=str(server.config.service_ranges.secondary_cluster_ips or ""),
            service_address=str(network.network_address + 1),
            dns_address=str(network.network_address + 10),
            advertise=self.config.advertise,
            client_ca=credentials.client_authority,
            front_proxy_ca=credentials.front_proxy.authority,
            request_headers=credentials.front_proxy.published(),
            has_own_nodes=self.config.credentials is None,
            system_roles=self.config.system_roles,
            is_only_server=not server.config.shared_store,
            has_cluster_dns=self.config.has_cluster_dns,
            has_storage_class=self.config.has_storage_class,
        )

    async def _follow(self, server: ApiServer) -> None:
        """Start the watches that keep the RBAC and node authorizers' indexes up to date."""
        registry = server.registry
        aggregation = ClusterRoleAggregationController(
            self.roles, registry.store_of(GROUP, CLUSTER_ROLES), server.clock
        )

        def cluster_role(event: WatchEvent) -> None:
            self.roles.observe_cluster_role(event)
            aggregation.observe(event)

        followed: list[tuple[str, str, Observer]] = [
            (GROUP, CLUSTER_ROLES, cluster_role),
            (GROUP, CLUSTER_ROLE_BINDINGS, self.roles.observe_binding),
            (GROUP, ROLES, self.roles.observe_role),
            (GROUP, ROLE_BINDINGS, self.roles.observe_binding),
            ("", "persistentvolumes", self.nodes.observe_volume),
        ]
        for group, plural, observer in followed:
            await registry.store_of(group, plural).observe(observer)
        await registry.store_of("", "pods").observe_specs(self.nodes.observe_pod)
        server.spawn(aggregation.run(), "cluster role aggregation")

    def _add_authentication(self, server: ApiServer) -> None:
        config, objects, routes = self.config, RegistryLookup(server.registry), server.routes
        key, clock = self._credentials.signing_key, real_time(server.clock)
        keys, issuers = [key.public_key(), *self._credentials.verifying_keys], (config.issuer, *config.former_issuers)
        audiences = config.audiences or issuers
        accounts, *former = (ServiceAccountTokens(keys, objects, clock, issuer, audiences) for issuer in issuers)
        tokens = TokenChain([accounts, *former, AudienceAgnosticTokens(self._other_tokens(server), audiences)])
        anonymous = config.authentication.anonymous or Anonymous(enabled=True)
        is_open, paths = (
            config.allow_anonymous and anonymous.enabled,
            [condition.path for condition in anonymous.conditions],
        )
        # The chain asks authenticators it was given first: callers may bring their own.
        server.chain.authenticators.append(RequestAuthenticator(tokens, allow_anonymous=is_open, anonymous_paths=paths))
        routes.middlewares.append(Impersonation(server.chain.authorizer))
        ReviewHandlers(server.chain.authorizer, self.roles, tokens, accounts.audiences).install(routes)
        issuer = TokenIssuer(key, clock, config.issuer)
        TokenRequests(objects, issuer, accounts.audiences, server.admission).install(routes)
        IssuerDiscovery(config.issuer, accounts).install(routes)
        self._kubelets = KubeletClients(objects, self._credentials.kubelet, server.clock, server.dialer)
        StreamHandlers(objects, self._kubelets, server.chain.authorizer).install(routes)
        admit_connections(routes, server.admission)
        PodSubresources(server.registry, server.environment).install(routes)

    def _other_tokens(self, server: ApiServer) -> TokenChain:
        """Return the authenticators of all bearer tokens except service-account tokens."""
        config = self.config
        kinds: list[TokenAuthenticator] = [StaticTokens.from_file(config.token_file)] if config.token_file else []
        if config.bootstrap_tokens:
            kinds.append(BootstrapTokens(RegistryLookup(server.registry), server.clock))
        kinds += [
            OIDCTokens(authenticator, real_time(server.clock), config.jwt_algorithms)
            for authenticator in config.authentication.jwt
        ]
        return TokenChain(kinds)

    async def _add_admission(
        self, server: ApiServer, authorizer: UnionAuthorizer, custom: CRDController, calls: WebhookClient | None
    ) -> None:
        admission = server.admission
        admission.add(CustomResourceAdmission(custom))
        admission.add(ExpressionChecks())
        admission.plugins.insert(0, NodeRestriction(self.nodes))
        if self.config.authorization:
            admission.add(RBACEscalation(EscalationGuard(self.roles, authorizer)))
            admission.add(SignerPermission(authorizer))
        live, versions = ObjectLister(server.registry), VersionConverter(server.registry)
        admission.add(DeviceChecks(live))
        matcher, configured = Matcher(live, versions), await follow(server.registry)
        parameters = ParamResolver(server.registry, live)
        policy_dispatcher = PolicyDispatcher(configured, matcher, versions, parameters, server.chain.authorizer)
        webhooks = WebhookDispatcher(configured, matcher, versions, calls, server.chain.authorizer) if calls else None
        config = self.config.admission
        admission.add(PodSecurity(live, config.settings.get(PodSecurity.name, {})))
        optional = optional_plugins(server.registry, config, server.chain.authorizer)
        for plugin in optional:
            if plugin.name in config.enabled:
                admission.add(plugin)
        provisioning = NamespaceAutoProvision(live, server.handler)
        if provisioning.name in config.enabled:
            admission.plugins.insert(0, provisioning)  # before NamespaceLifecycle refuses the object
        for factory in config.rules:
            admission.add(RulePlugin(factory, config.settings.get(factory.type, {}), live, server.clock))
        admission.add(MutatingPolicies(policy_dispatcher))
        if webhooks:
            admission.add(MutatingWebhooks(_with_credentials(webhooks, MutatingWebhooks.name, config)))
        admission.add(ValidatingPolicies(policy_dispatcher))
        if webhooks:
            admission.add(ValidatingWebhooks(_with_credentials(webhooks, ValidatingWebhooks.name, config)))
        quota = next(plugin for plugin in admission.plugins if isinstance(plugin, ResourceQuota))
        quota.limited = read_limited_resources(config.settings.get(quota.name, {}))
        config.check_names({plugin.name for plugin in (*admission.plugins, *optional, provisioning)})
        config.warn_of_ignored_settings(
            {PodSecurity.name, PodNodeSelector.name, quota.name, MutatingWebhooks.name, ValidatingWebhooks.name}
        )
        features_off = server.emulation.features_off if server.emulation else []
        disabled = config.disabled | {feature.admission_plugin for feature in features_off if feature.admission_plugin}
        admission.plugins = [plugin for plugin in admission.plugins if plugin.name not in disabled]

    def _add_documents(self, server: ApiServer, custom: CRDController) -> None:
        served = ServedResources(server.registry, server.routes)
        Discovery(served, lambda: _address(server)).install(server.routes)
        narrow = server.emulation.without_absent if server.emulation else None
        version = server.config.profile.git_version
        openapi = OpenAPI(
            served,
            custom.openapi,
            version,
            narrow,
            freeze=custom.frozen_openapi,
            freeze_outlines=custom.frozen_outlines,
        )
        openapi.install(server.routes)


def _with_credentials(webhooks: WebhookDispatcher, plugin: str, config: AdmissionConfig) -> WebhookDispatcher:
    return replace(webhooks, credentials=read_credentials(plugin, config.settings.get(plugin, {})))


def _address(server: ApiServer) -> str:
    found = next((item for item in server.addresses if not isinstance(item, str)), ("", 0))
    return f"{found[0]}:{found[1]}"
