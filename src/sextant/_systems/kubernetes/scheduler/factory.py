"""The factory of the scheduler component, which requires an API endpoint."""

from sextant._shared.foundation.registry import Deps, Factory
from sextant._shared.kube.client.endpoint import ApiEndpoint, client_for
from sextant._systems.kubernetes.scheduler.server import Scheduler, SchedulerConfig

USER = "system:kube-scheduler"


def create(config: SchedulerConfig, deps: Deps) -> Scheduler:
    endpoint: ApiEndpoint = deps["apiserver"]
    return Scheduler(client_for(endpoint, USER), config, endpoint=endpoint)


FACTORY: Factory[SchedulerConfig, Scheduler] = Factory("system", "scheduler", SchedulerConfig, create, ("apiserver",))
