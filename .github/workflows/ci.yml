# The portable tests and the action on three systems, and the files of a release. It publishes nothing.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests check out earlier releases
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: azure/setup-kubectl@v4
        with:
          version: v1.34.3
      - uses: azure/setup-helm@v4
        with:
          version: v4.2.0
      - run: python -m pip install . -r tests/portable-requirements.txt -c requirements.lock
        env:
          SEXTANT_NATIVE: "0"
      - run: python -m pytest -q --portable -n auto --dist loadgroup
      - name: Use the commands
        run: |
          for step in overview resources api_only plan fixture envtest explore; do
            cd "$(mktemp -d)"
            python "$GITHUB_WORKSPACE/tests/support/portable_commands.py" "$step"
          done

  action:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./
        with:
          containers: ${{ runner.os == 'Linux' }}
      - run: sextant test --nodes 2 -- sextant plan --drain node-1
      - name: Run a real container, and leave Docker working
        if: runner.os == 'Linux'
        run: |
          sextant test --containers -- sh -ec '
            kubectl run hello --image busybox:1.37 --restart Never -- true
            kubectl wait --for=jsonpath={.status.phase}=Succeeded --timeout 2m pod/hello'
          docker info

  dist:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: make dist
      - name: Use the compiled wheel
        run: |
          python -m pip install dist/*-cp314-manylinux*.whl
          sextant test --nodes 2 -- sextant plan --drain node-1
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist
          if-no-files-found: error
