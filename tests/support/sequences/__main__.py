"""Sends the same sequences of requests to Sextant and to kube-apiserver, and prints each distinct difference."""

import argparse
import contextlib
import gc
import re
import sys
import tempfile
from functools import partial
from pathlib import Path

import uvloop

from sextant._tools.testkit.kube_apiserver import SEXTANT
from tests.support.sequences import recording, servers
from tests.support.sequences.generator import round_of
from tests.support.sequences.kinds import all_kinds
from tests.support.sequences.runner import Runner, for_each, transcribe


def _arguments():
    parser = argparse.ArgumentParser(prog="python -m tests.support.sequences", description=__doc__)
    parser.add_argument("original", type=Path, help="a kube-apiserver, or a recording of one (*.gz)")
    parser.add_argument("--seed", type=int, help="default: 1")
    parser.add_argument("--requests", type=int, help="how many requests to generate; default: 2000")
    parser.add_argument("--record", type=Path, help="compare nothing, and add kube-apiserver's answers to this file")
    parser.add_argument("--save", type=Path, help="add each sequence that differs to this recording")
    parser.add_argument("--tree", type=Path, help="run Sextant from this src folder, as a program on etcd")
    parser.add_argument("--emulated-version", help="the version that Sextant emulates, such as 1.34")
    parser.add_argument("--only", default="", help="a regular expression for the resources, such as 'pods|widgets'")
    parser.add_argument("--shrink", type=int, default=0, help="how many differences to shrink, commonest first")
    arguments = parser.parse_args()
    arguments.kinds = [kind for kind in all_kinds() if re.search(arguments.only, kind.plural)]
    if not arguments.kinds:
        parser.error(f"no resource matches {arguments.only}")
    if arguments.tree and not (arguments.tree / "sextant").is_dir():
        parser.error(f"{arguments.tree} has no folder named sextant")
    arguments.is_replay = arguments.original.suffix == ".gz"
    if arguments.is_replay and any([arguments.seed, arguments.requests, arguments.record, arguments.shrink]):
        parser.error("--seed, --requests, --record and --shrink need a kube-apiserver, not a recording")
    if arguments.record and any([arguments.save, arguments.tree, arguments.emulated_version, arguments.shrink]):
        parser.error("--record does not run Sextant, so --save, --tree, --emulated-version and --shrink do not apply")
    return arguments


def _generated(arguments):
    return round_of(arguments.kinds, 1 if arguments.seed is None else arguments.seed, arguments.requests or 2000)


def _sextant(arguments, directory):
    flags = [f"--emulated-version={arguments.emulated_version}"] if arguments.emulated_version else []
    if not arguments.tree:
        return servers.in_process(flags, directory)
    command = ["env", f"PYTHONPATH={arguments.tree.resolve()}", *SEXTANT.kube_apiserver, *flags]
    return servers.program(command, directory)


async def _record(arguments, directory):
    async def record(sequence):
        recording.append(arguments.record, await transcribe(theirs, sequence))

    async with servers.original(arguments.original, directory / "theirs") as theirs:
        await for_each(_with_progress(_generated(arguments)), record)
    return 0


async def _compare(arguments, directory):
    async def check(transcript):
        if not await runner.check(transcript) and arguments.save:
            recording.append(arguments.save, transcript)

    async def play(sequence):
        await check(await transcribe(theirs, sequence))

    async with contextlib.AsyncExitStack() as stack:
        runner = Runner(await stack.enter_async_context(_sextant(arguments, directory / "ours")))
        stack.callback(_report, runner)  # an interrupted run reports what it has found
        if arguments.is_replay:
            await for_each(_with_progress(recording.read(arguments.original, arguments.kinds)), check)
        else:
            theirs = await stack.enter_async_context(servers.original(arguments.original, directory / "theirs"))
            await for_each(_with_progress(_generated(arguments)), play)
            await for_each(_commonest_first(runner)[: arguments.shrink], partial(runner.shrink, theirs))
    return 1 if runner.findings or not runner.codes else 0


def _with_progress(sequences):
    for count, sequence in enumerate(sequences, 1):
        yield sequence
        if count % 50 == 0:
            sys.stderr.write(f"{count} sequences\n")


def _commonest_first(runner):
    return sorted(runner.findings.values(), key=lambda finding: -finding.resources.total())


def _report(runner):
    lines = [f"{finding}\n" for finding in _commonest_first(runner)]
    lines += [f"accepted {count} times: {reason}" for reason, count in runner.accepted.most_common()]
    lines.append(f"status codes: {dict(sorted(runner.codes.items()))}")
    lines.append(f"{runner.codes.total()} requests, {len(runner.findings)} distinct differences")
    sys.stdout.write("\n".join(lines) + "\n")


def _main():
    arguments = _arguments()
    gc.set_threshold(100_000)
    with tempfile.TemporaryDirectory() as scratch:
        return uvloop.run((_record if arguments.record else _compare)(arguments, Path(scratch)))


if __name__ == "__main__":
    sys.exit(_main())
