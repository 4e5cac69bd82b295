"""The manifests that run a program in any Kubernetes cluster, as a stream, as plain files or as a Helm chart.

A program describes itself with a function from ``Settings`` to ``Program``, and offers the command ``manifests``::

    def describe(settings: Settings) -> Program:
        reading = Grant("packer", [{"apiGroups": [""], "resources": ["nodes"], "verbs": ["list", "watch"]}])
        return Program("packer", ["run", f"--lease-namespace={settings.namespace}"], grants=[reading])

    command.add_arguments(parser)
    command.write_manifests(parser.parse_args(), describe)

The function is called more than once for a chart, and ``settings.namespace`` is then a placeholder: put it into
strings, but do not compare or parse it.
"""
