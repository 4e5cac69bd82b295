"""The factory of the controller manager component, which requires an API endpoint."""

from collections.abc import Mapping
from typing import Any

from sextant._shared.foundation.registry import Deps, Factory, Registry, RegistryError
from sextant._shared.kube.client.endpoint import ApiEndpoint, client_for
from sextant._shared.kube.client.leaderelection import LeaseSettings, unique_identity
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.kubernetes.controllers.builtin import CONTROLLERS, SERVICE_ACCOUNTS
from sextant._systems.kubernetes.controllers.context import Controller, ControllersConfig
from sextant._systems.kubernetes.controllers.manager import COMPONENT_NAME, Constructor, ControllerManager

KIND = "controller"
USER = "system:kube-controller-manager"
NAMESPACE = "kube-system"
LEASE_NAME = "kube-controller-manager"
GROUPS = ("system:serviceaccounts", f"system:serviceaccounts:{NAMESPACE}")


def create(config: ControllersConfig, deps: Deps) -> ControllerManager:
    return manager_on(deps["apiserver"], config, deps.get("registry"))


def manager_on(
    endpoint: ApiEndpoint,
    config: ControllersConfig,
    registry: Registry | None = None,
    *,
    built_in: Mapping[str, Constructor] = CONTROLLERS,
) -> ControllerManager:
    """Create a controller manager whose controllers use their own service accounts, if the endpoint allows it.

    Controllers from ``registry`` run beside the built-in ones. As in-process code they get full permissions instead of
    a role.
    """
    added = {name: _constructor(registry.get(KIND, name)) for name in registry.types(KIND)} if registry else {}
    if taken := sorted(added.keys() & {*CONTROLLERS, *SERVICE_ACCOUNTS.values()}):
        raise RegistryError(f"controller {taken[0]!r} is built in: choose another name")

    def client_as(account: str) -> RestClient:
        if account in added:
            return client_for(endpoint, f"system:controller:{account}", ("system:masters",))
        user = f"system:serviceaccount:{NAMESPACE}:{account}"
        return client_for(endpoint, user, GROUPS, user_agent=f"{COMPONENT_NAME}/{user}")

    lease = LeaseSettings(NAMESPACE, LEASE_NAME, unique_identity()) if config.leader_elect else None
    return ControllerManager(
        client_for(endpoint, USER), config, client_as=client_as, lease=lease, constructors={**built_in, **added}
    )


def _constructor(factory: Factory[Any, Controller]) -> Constructor:
    return lambda context: factory.create(factory.default_config(), {"context": context})


FACTORY: Factory[ControllersConfig, ControllerManager] = Factory(
    "system", "controllers", ControllersConfig, create, ("apiserver", "registry")
)
