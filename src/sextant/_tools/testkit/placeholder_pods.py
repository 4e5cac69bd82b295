"""``--system-pods`` among real containers: each pod sleeps in an image of this machine's BusyBox."""

from pathlib import Path

from sextant._shared.foundation.concurrency.waiting import Patience
from sextant._shared.foundation.linux.elf import is_static_program
from sextant._shared.foundation.platform.packages import install_hint
from sextant._shared.foundation.programs import find_program
from sextant._shared.foundation.reporting import CommandError
from sextant._shared.images.oci.layout import FileEntry, write_archive, write_layer
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.client.rest import RestClient
from sextant._tools.simulation.system_pods import create_system_pods, system_pod_count

_IMAGE = "sextant.local/placeholder:1"
_START_SECONDS = 180.0


def write_placeholder_image(directory: Path) -> Path:
    """Write the pods' image to an archive in ``directory``, and return its path."""
    busybox = Path(find_program("busybox"))
    if not is_static_program(busybox):
        raise CommandError(
            f"with --containers, --system-pods needs a static busybox ({install_hint('busybox-static')})"
        )
    archive = directory / "placeholder.tar"
    layer = write_layer({"busybox": FileEntry(busybox.read_bytes(), 0o755)})
    config = {"Cmd": ["/busybox", "sleep", "2147483647"], "User": "65534", "StopSignal": "SIGKILL"}
    write_archive(archive, [layer], name=_IMAGE, config=config)
    return archive


async def run_placeholder_pods(client: RestClient, first_node: str, node_count: int) -> None:
    """Create the pods, and wait until they run."""
    await create_system_pods(client, first_node, _IMAGE)
    patience = Patience(client.clock, _START_SECONDS)
    while await _running_pods(client) < system_pod_count(node_count):
        await patience.sleep_or_raise(CommandError(f"the system pods do not run after {_START_SECONDS:g} s"))


async def _running_pods(client: RestClient) -> int:
    pods = (await client.list(PODS, "kube-system"))["items"] or ()
    return sum(pod["status"].get("phase") == "Running" for pod in pods)
