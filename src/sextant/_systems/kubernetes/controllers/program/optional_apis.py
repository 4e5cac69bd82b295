"""Holds back the controllers whose API an older API server does not serve."""

import logging
from functools import partial

from sextant._shared.kube.client import resources
from sextant._shared.kube.client.discovery import is_served
from sextant._systems.kubernetes.controllers.builtin import CONTROLLERS
from sextant._systems.kubernetes.controllers.context import Controller, ControllerContext
from sextant._systems.kubernetes.controllers.manager import Constructor

_log = logging.getLogger("sextant.controllers")
_RECHECK_SECONDS = 30.0
_NEEDS = {
    "kube-apiserver-serving-clustertrustbundle-publisher-controller": resources.CLUSTERTRUSTBUNDLES,
    "podcertificaterequest-cleaner-controller": resources.PODCERTIFICATEREQUESTS,
    "resourceclaim-controller": resources.RESOURCECLAIMS,
    "service-cidr-controller": resources.SERVICECIDRS,
    "storage-version-migrator-controller": resources.STORAGEVERSIONMIGRATIONS,
    "volumeattributesclass-protection-controller": resources.VOLUMEATTRIBUTESCLASSES,
}


def constructors() -> dict[str, Constructor]:
    return {name: partial(_WhenServed, name) if name in _NEEDS else plain for name, plain in CONTROLLERS.items()}


class _WhenServed:
    """Creates a controller, and with it its informers, once its API is served: at the start, or after an upgrade."""

    def __init__(self, name: str, context: ControllerContext) -> None:
        self._name = name
        self._context = context
        self._controller: Controller | None = None

    async def run(self) -> None:
        if self._controller is None:
            await self._until_served()
            self._controller = CONTROLLERS[self._name](self._context)
        await self._controller.run()

    async def _until_served(self) -> None:
        client, resource = self._context.informers.client, _NEEDS[self._name]
        if await is_served(client, resource):
            return
        _log.info("%s waits: the API server does not serve %s, or forbids listing them", self._name, resource)
        while not await is_served(client, resource):
            await client.clock.sleep(_RECHECK_SECONDS)
