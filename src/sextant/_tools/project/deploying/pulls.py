"""Pulling the images that a project names but does not build, with the user's own registry logins."""

import asyncio
from collections.abc import Collection, Sequence

from sextant._cluster.images import NodeImageStore
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.steps import Progress
from sextant._shared.images.oci.reference import DEFAULT_TAG, parse_reference
from sextant._shared.images.remote.access import Access
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._tools.project.manifests import workloads


class LoginPulls:
    """Has the local node pull images for which the user has a login, so that the cluster need not store that login."""

    def __init__(self, node: NodeImageStore, access: Access, progress: Progress) -> None:
        self._node = node
        self._access = access
        self._progress = progress
        self._is_pulled: dict[str, bool] = {}

    async def prepare(self, objects: Sequence[JSONObject], built: Sequence[str]) -> None:
        """Pull the images of ``objects`` other than the ``built`` ones, and tell their containers not to pull again.

        Pods with pull secrets, and containers whose pull policy is Always or Never, are left to the node.
        """
        containers = [
            container
            for obj in objects
            if (template := pod_template(obj)) and not template["spec"].get("imagePullSecrets")
            for container in workloads.containers_of(obj)
            if container.get("imagePullPolicy") in (None, "IfNotPresent") and container.get("image") not in built
        ]
        names = {str(container.get("image")) for container in containers} - self._is_pulled.keys()
        await asyncio.gather(*map(self._pull, sorted(names)))
        for container in containers:
            if self._is_pulled.get(str(container.get("image"))):
                container["imagePullPolicy"] = "IfNotPresent"

    async def configs(self, names: Collection[str], unpullable: Collection[str] = ()) -> dict[str, JSONObject]:
        """Return the configs of images by name. Those that the node lacks are pulled unless they are ``unpullable``.

        Images that it does not get are left out.
        """
        configs = await asyncio.gather(*(self._config(name, may_pull=name not in unpullable) for name in names))
        return {name: config for name, config in zip(names, configs, strict=True) if config is not None}

    async def _config(self, name: str, *, may_pull: bool) -> JSONObject | None:
        try:
            if (config := await self._node.config(name)) is None and may_pull:
                reference = parse_reference(name)
                login = await self._access.login(reference.host, reference.path)
                self._progress(f"pulling {name}" + (f" with your login for {reference.host}" if login.to_cri() else ""))
                await self._node.pull(name, login)
                self._is_pulled[name] = bool(login.to_cri())
                config = await self._node.config(name)
        except SextantError as error:  # the node tries by itself, and the rollout reports how that went
            self._progress(f"warning: {one_sentence(error)}")
            return None
        return config

    async def _pull(self, name: str) -> None:
        try:
            reference = parse_reference(name)
            login = await self._access.login(reference.host, reference.path)
            has_login = bool(login.to_cri())
            if has_login and (reference.target == DEFAULT_TAG or not await self._node.has(name)):
                self._progress(f"pulling {name} with your login for {reference.host}")
                await self._node.pull(name, login)
        except SextantError as error:  # the node tries by itself, and the rollout reports how that went
            self._progress(f"warning: {one_sentence(error)}")
        else:
            self._is_pulled[name] = has_login
