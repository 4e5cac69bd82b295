"""An administrator's allow-list for tests whose objects name mock servers and files of their own."""

from sextant._shared.kube.client.resources import CONFIGMAPS


def allow_list(*entries) -> dict:
    return {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "sextant-egress", "namespace": "kube-system"},
        "data": {"allow": "\n".join(map(str, entries))},
    }


async def allow(client, *entries) -> None:
    await client.apply(CONFIGMAPS, allow_list(*entries), field_manager="test")
