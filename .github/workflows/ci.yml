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
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # tests check out earlier releases
          persist-credentials: false
      - uses: actions/setup-python@6d4fd22b20465ccc0f7354476588e8df7c9ca0e0 # v7.1.0
        with:
          python-version-file: .python-version
      - uses: azure/setup-kubectl@bda439f5f36b99b262ebdcd3613869bddb064c8e # v5.2.0
        with:
          version: v1.34.3
      - uses: azure/setup-helm@2f5e7bc67f1f9972ab16657bb795f36d8f04de0e # v5.1.0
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
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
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
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@6d4fd22b20465ccc0f7354476588e8df7c9ca0e0 # v7.1.0
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@f457c30a868e4760d3a6fcea5f25dc655b8edf39 # v3.2.1
        with:
          init-shell: none
      - run: make dist
      - name: Use the compiled wheel
        run: |
          python -m pip install dist/*-cp314-manylinux*.whl
          sextant test --nodes 2 -- sextant plan --drain node-1
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: dist
          path: dist
          if-no-files-found: error
