"""The factory of the scheduler component, which requires an API endpoint."""

from sextant.client.endpoint import ApiEndpoint, client_for
from sextant.foundation.registry import Deps, Factory
from sextant.scheduler.server import Scheduler, SchedulerConfig

USER = "system:kube-scheduler"


def create(config: SchedulerConfig, deps: Deps) -> Scheduler:
    endpoint: ApiEndpoint = deps["apiserver"]
    return Scheduler(client_for(endpoint, USER), config, endpoint=endpoint)


FACTORY: Factory[SchedulerConfig, Scheduler] = Factory("system", "scheduler", SchedulerConfig, create, ("apiserver",))
