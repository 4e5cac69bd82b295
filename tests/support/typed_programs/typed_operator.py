"""Typed use of an operator. A checker must report exactly the lines that end in "wrong"."""

from typing import assert_type

from msgspec import Struct

from sextant.client.controller import AdmissionRequest, Context, CustomResource, DaemonContext, Operator, Result, crd
from sextant.client.controller.predicates import generation_changed
from sextant.client.types import (
    DEPLOYMENTS,
    PODS,
    SECRETS,
    SERVICES,
    Deployment,
    Pod,
    PodInput,
    Secret,
    Service,
    ServiceInput,
)

app = Operator("typed")


def users_of(secret: Secret) -> list[str]:
    assert_type(app.cached(DEPLOYMENTS), list[Deployment])
    return [secret["metadata"]["name"]]


@app.reconciler(DEPLOYMENTS, owns=[SERVICES, PODS], watches=[(SECRETS, users_of)], when=generation_changed)
async def expose(deployment: Deployment, ctx: Context[Deployment]) -> Result | None:
    assert_type(await ctx.get(SERVICES, "web"), Service | None)
    await ctx.apply(ServiceInput(apiVersion="v1", kind="Service", spec={"ports": [{"port": 80}]}))
    await ctx.apply(ServiceInput(spec={"ports": [{"port": "80"}]}))  # wrong
    await ctx.delete(SERVICES, "web")
    _ = deployment["spec"]["replica"]  # wrong
    return None


@app.timer(PODS, every=1, where=lambda pod: pod["spec"]["schedulerNam"])  # wrong
def tick(pod: Pod, ctx: Context[Pod]) -> None: ...


@app.on_delete(DEPLOYMENTS)  # wrong
def forget(pod: Pod, ctx: Context[Pod]) -> None: ...


@app.daemon(PODS)
async def monitor(pod: Pod, ctx: DaemonContext[Pod]) -> None:
    assert_type(await ctx.get(SERVICES, "web"), Service | None)
    await ctx.patch(PodInput(metadata={"labels": {"seen": "yes"}}))


@app.validator(PODS)
def admit(pod: Pod, request: AdmissionRequest) -> None: ...


@app.mutator(PODS, where=lambda pod: pod["spec"]["schedulerName"] == "batch")
def tolerate(pod: Pod, request: AdmissionRequest) -> None:
    pod["spec"].setdefault("tolerations", []).append({"key": "batch", "operator": "Exists"})
    pod["spec"]["priority"] = "high"  # wrong


class ShipStatus(Struct):
    speed: int = 0


@crd(group="example.com")
class Ship(CustomResource[PodInput, ShipStatus]): ...


@app.reconciler(Ship)
async def steer(ship: Ship, ctx: Context[Ship]) -> None:
    assert_type(ctx.status, ShipStatus)
    ctx.status.sped = 1  # wrong
    ctx.status = ShipStatus()


@app.daemon(Ship)
async def log(ship: Ship, ctx: DaemonContext[Ship]) -> None:
    ctx.status.speed = "fast"  # wrong


@app.reconciler(PODS)
async def report(pod: Pod, ctx: Context[Pod]) -> None:
    ctx.status["message"] = "a built-in kind's status is a dict"
