"""Run Tekton's published examples on the current cluster, each in a namespace of its own, and count them.

Usage: run_tekton_examples.py IMAGE FILE...

IMAGE stands in for every image that the examples name; it needs busybox, bash, jq, perl, python and node. Nothing else
is changed. An example passes if all its runs succeed, as in Tekton's own test. Those that reach the internet are left
out. Three examples rely on the entry point of the image "bash": run them with an IMAGE whose entry point is ``env``.
"""

import asyncio
import re
import sys
from collections import Counter
from pathlib import Path

from sextant._cluster.addons.pipelines.model.runs import condition_of, has_succeeded, is_done
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_client_config
from sextant._shared.kube.client.resources import NAMESPACES
from sextant._shared.kube.client.rest import RestClient, WriteOptions

ONLINE = re.compile(
    r"resolver: (git|http|hub|bundles)|git-init|git-clone|/crane|library/docker|apk (add|update)|apt(-get)? |curl "
    r"|wget |git clone"
)
STRICT = WriteOptions(field_validation="Strict")


async def run_example(client: RestClient, documents: list[JSONObject]) -> str:
    """Return why it failed, "" if it did not."""
    namespace = (await client.create(NAMESPACES, {"metadata": {"generateName": "example-"}}))["metadata"]["name"]
    discovery, runs = Discovery(client), []
    for document in documents:
        resource = (await discovery.resource_of(document)).type
        document["metadata"].pop("namespace", None)
        made = await client.create(resource, document, namespace if resource.namespaced else "", options=STRICT)
        runs += [(resource, made["metadata"]["name"])] if resource.kind.endswith("Run") else []
    for resource, name in runs:
        while not is_done(run := await client.get(resource, name, namespace)):
            await client.clock.sleep(1)
        if not has_succeeded(run):
            return f"{namespace}: {condition_of(run)['reason']}: {condition_of(run)['message']}"
    await client.delete(NAMESPACES, namespace)
    return "" if runs else "it has no run"


async def judge(client: RestClient, file: Path, image: str, turns: asyncio.Semaphore) -> str:
    text = await asyncio.to_thread(file.read_text)
    text = text.replace("value: ubuntu\n", f"value: {image}\n")  # one example names its image in a param
    if online := ONLINE.search(yamlio.dump_all(yamlio.load_all(text))):
        outcome, detail = "online", online[0]
    else:
        documents = yamlio.load_all(re.sub(r"(?m)^([ -]*image:) +[^\s$]+", rf"\1 {image}", text))
        try:
            async with turns, asyncio.timeout(400):
                detail = await run_example(client, list(filter(None, documents)))
        except (SextantError, TimeoutError) as problem:
            detail = repr(problem)
        outcome = "failed" if detail else "passed"
    print(outcome, file, detail, flush=True)
    return outcome


async def main(image: str, *files: str) -> None:
    client, turns = connect(load_client_config()), asyncio.Semaphore(3)
    try:
        print(dict(Counter(await asyncio.gather(*(judge(client, Path(file), image, turns) for file in files)))))
    finally:
        await client.close()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
