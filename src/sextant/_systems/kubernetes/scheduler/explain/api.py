"""An API group that exposes the scheduler's profiles, each with a subresource that explains a pod."""

from collections.abc import Callable, Mapping

from sextant._shared.kube.apimachinery import status
from sextant._shared.kube.apimachinery.gvk import GroupResource
from sextant._shared.kube.client.resources import SCHEDULERPROFILES
from sextant._systems.kubernetes.extension import ApiGroup, Call, Object
from sextant._systems.kubernetes.scheduler.explain.verdicts import Explanation, explain
from sextant._systems.kubernetes.scheduler.live.extenders import ExtenderError
from sextant._systems.kubernetes.scheduler.live.placer import Placer
from sextant._systems.kubernetes.scheduler.profiles import Profile
from sextant._systems.kubernetes.scheduler.thirdparty import PluginError


class SchedulerProfile(Object):
    """The plug-ins of one schedulerName: the filters in order, and the scores with their weights."""

    filters: list[str]
    scores: dict[str, int]


def api_group(profiles: Mapping[str, Profile], active: Callable[[], Placer | None]) -> ApiGroup:
    group = ApiGroup(SCHEDULERPROFILES.group, SCHEDULERPROFILES.version)

    @group.resource(SchedulerProfile, namespaced=False, poll_seconds=None)
    async def listed() -> list[SchedulerProfile]:
        return [
            SchedulerProfile(
                metadata={"name": name},
                filters=[plugin.name for plugin in profile.filters],
                scores={score.name: score.weight for score in profile.scores},
            )
            for name, profile in profiles.items()
        ]

    @listed.subresource("explain")
    async def explained(profile: SchedulerProfile, call: Call) -> Explanation:
        placer, name = active(), call.query.get("pod")
        if not name:
            raise status.bad_request("the parameter pod is required")
        if placer is None:
            raise status.service_unavailable("this scheduler is not the leader")
        pod = placer.snapshot.pods.get(f"{call.query.get('namespace', 'default')}/{name}")
        if pod is None:
            raise status.not_found(GroupResource("", "pods"), name)
        try:
            return await explain({**pod, "spec": {**pod["spec"], "schedulerName": profile.name}}, placer)
        except (PluginError, ExtenderError) as error:
            return Explanation(pod["spec"].get("nodeName", ""), f"cannot be judged: {error}", [])

    return group
