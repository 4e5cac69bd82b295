name: Install Sextant
description: Put the `sextant` command on PATH, for `sextant test` and `sextant plan`.

inputs:
  python-version:
    description: The Python that Sextant runs on. The job's own Python stays as it is.
    default: "3.14"
  compile:
    description: Whether to wait a few minutes for the compiled form, `true` or `false`. Only for Linux.
    default: "false"
  containers:
    description: >-
      Whether to prepare the runner for real containers with `sextant doctor --fix`, `true` or `false`.
      Only for Linux, with root or sudo. The changes outlast the job on a self-hosted runner.
    default: "false"

runs:
  using: composite
  steps:
    - id: runner
      shell: bash
      env:
        COMPILE: ${{ inputs.compile }}
        CONTAINERS: ${{ inputs.containers }}
      run: |
        check() {
          case "$2/$RUNNER_OS" in
            "false/$RUNNER_OS" | true/Linux) ;;
            *) echo "::error::$1 must be false, or true on Linux"; exit 1 ;;
          esac
        }
        check compile "$COMPILE"
        check containers "$CONTAINERS"
        echo "uv=$(command -v uv)" >>"$GITHUB_OUTPUT"
    - if: steps.runner.outputs.uv == '' # the job's own uv stays first on PATH
      uses: astral-sh/setup-uv@36300bab3f61b84e19f32b6bd26b7897f3c7e951 # v10.4.2
      with:
        version: 0.14.1
        enable-cache: false
        ignore-empty-workdir: true
    - shell: bash
      working-directory: ${{ github.action_path }}
      env:
        MANUAL_URL: ${{ github.server_url }}/${{ github.action_repository || github.repository }}/blob/${{ github.action_ref || github.sha }}/docs
        PYTHON_VERSION: ${{ inputs.python-version }}
        SEXTANT_NATIVE: ${{ inputs.compile == 'true' && '1' || '0' }}
        SEXTANT_WEB_LIBRARIES: "0" # only the web pages use them
        UV_PYTHON_PREFERENCE: only-managed # unlike those of setup-python, these builds run in any folder
      run: |
        root=$RUNNER_TEMP/sextant
        export UV_TOOL_DIR=$root/tools UV_TOOL_BIN_DIR=$root/bin UV_PYTHON_INSTALL_DIR=$root/python
        uv tool install --python "${PYTHON_VERSION%.x}" --constraints requirements.lock .
        echo "$UV_TOOL_BIN_DIR" >>"$GITHUB_PATH"
        echo "SEXTANT_MANUAL_URL=$MANUAL_URL" >>"$GITHUB_ENV" # the report of a plan links to it
    - if: inputs.containers == 'true'
      shell: bash
      run: sextant doctor --fix --yes
