"""A resize for which the node has no room yet."""

from sextant.client import resources as r
from sextant.client.rest import STRATEGIC_PATCH


async def test_it_waits_for_room_through_a_restart(world):
    def sized(name, cpu):
        return world.container(name, resources={"requests": {"cpu": cpu}})

    async def has(cpu, reasons):
        status = await world.status("a")
        told = [one.get("reason") for one in status["conditions"] if "Resize" in one["type"]]
        return (status["containerStatuses"][0]["allocatedResources"]["cpu"], told) == (cpu, reasons)

    await world.start()
    for name in "ab":
        await world.create(world.pod_of(name, sized(name, "100m")))
        await world.until_ready(name)
    whole = (await world.client.get(r.NODES, "node-1"))["status"]["allocatable"]["cpu"]
    patch = {"spec": {"containers": [sized("a", whole)]}}
    await world.client.patch(r.PODS, "a", patch, "default", subresource="resize", content_type=STRATEGIC_PATCH)
    await world.until(lambda: has("100m", ["Deferred"]))
    await world.kill()
    await world.start()
    await world.delete("b")
    await world.until(lambda: has(whole, []))
    (run,) = world.runtime.named("a")
    assert run.config["linux"]["resources"]["cpuShares"] == 1024 * int(whole)
