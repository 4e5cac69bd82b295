"""The counters that cAdvisor's metrics take from the kernel's files, in both cgroup versions."""

import pytest

from sextant.foundation.cgroups import CgroupTree
from sextant.node.usage import counters

V1 = {
    "memory/c/memory.stat": "cache 9\ntotal_cache 1\ntotal_swap 2\n",
    "blkio/c/blkio.throttle.io_service_bytes": "999:0 Read 3\n999:0 Write 4\n999:0 Total 7\nTotal 7\n",
    "blkio/c/blkio.throttle.io_serviced": "999:0 Read 5\n999:0 Write 6\nTotal 11\n",
}
V2 = {
    "cgroup.controllers": "io memory\n",
    "c/memory.stat": "anon 9\nfile 1\n",
    "c/memory.swap.current": "2\n",
    "c/io.stat": "999:0 rbytes=3 wbytes=4 rios=5 wios=6 dbytes=0\n999:1 \n",
}


@pytest.mark.parametrize("files", [V1, V2])
def test_memory_and_block_io(tmp_path, files):
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    tree = CgroupTree(tmp_path)
    assert {one.metric: one.value for one in (*counters.memory(tree, "/c"), *counters.block_io(tree, "/c"))} == {
        "container_memory_cache": 1,
        "container_memory_swap": 2,
        "container_fs_reads_bytes_total": 3,
        "container_fs_writes_bytes_total": 4,
        "container_fs_reads_total": 5,
        "container_fs_writes_total": 6,
    }
    assert list(counters.block_io(tree, "/gone")) == []
