# Sextant's tasks. Parameters reach scripts as arguments, never as their text.
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: git-fetch}
spec:
  description: Check one revision of a repository out, and report the commit for the provenance.
  params:
    - {name: url}
    - {name: revision, default: HEAD}
  workspaces: [{name: source}]
  results: [{name: CHAINS-GIT_URL}, {name: CHAINS-GIT_COMMIT}]
  steps:
    - name: fetch
      image: TOOLS
      workingDir: $(workspaces.source.path)
      args: [$(params.url), $(params.revision)]
      script: |
        git init --quiet --template= --initial-branch=main
        git fetch --quiet --depth=1 -- "$1" "$2"
        git checkout --quiet --force --detach FETCH_HEAD
        git clean --quiet -ffdx
        git log --oneline
        printf %s "$1" > $(results.CHAINS-GIT_URL.path)
        printf %s "$(git rev-parse HEAD)" > $(results.CHAINS-GIT_COMMIT.path)
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: lint}
spec:
  description: Check the format of Python sources, and lint them.
  workspaces: [{name: source, readOnly: true}]
  stepTemplate: {image: TOOLS, workingDir: $(workspaces.source.path)}
  steps:
    - {name: format, command: [ruff, format, --no-cache, --diff]}
    - {name: lint, command: [ruff, check, --no-cache]}
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: unit-test}
spec:
  description: Run tests that need only what the image has. They cannot change the sources that are built afterwards.
  params:
    - {name: image, default: TOOLS}
    - {name: command, default: [python, -m, pytest, -q, -p, "no:cacheprovider"]}
  workspaces: [{name: source, readOnly: true}]
  steps:
    - {name: test, image: $(params.image), workingDir: $(workspaces.source.path), command: ["$(params.command[*])"]}
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: build-image}
spec:
  description: Build an image from an image.yaml or a pyproject.toml, and push it.
  params:
    - {name: image}
    - {name: recipe, default: .}
    - {name: index, default: "https://pypi.org/simple"}
  workspaces: [{name: source}]
  results: [{name: IMAGES, description: NAME@DIGEST}]
  steps:
    - name: build
      image: TOOLS
      workingDir: $(workspaces.source.path)
      env: [{name: PIP_INDEX_URL, value: $(params.index)}]
      args: [$(params.image), $(params.recipe)]
      script: |
        built=$(sextant image build --push --tag "$1" -- "$2")
        printf %s "$built" | tee $(results.IMAGES.path)
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: build-artifact}
spec:
  description: Run a command that makes one file, such as a model or a WebAssembly module, and push that file.
  params:
    - {name: image}
    - {name: command, type: array}
    - {name: file}
    - {name: type, default: application/octet-stream}
  workspaces: [{name: source}]
  results: [{name: IMAGES, description: NAME@DIGEST}]
  stepTemplate: {image: TOOLS, workingDir: $(workspaces.source.path)}
  steps:
    - {name: build, command: ["$(params.command[*])"]}
    - name: push
      args: [$(params.type), $(params.file), $(params.image)]
      script: |
        built=$(sextant image push --artifact-type "$1" -- "$2" "$3")
        printf %s "$built" | tee $(results.IMAGES.path)
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: sbom}
spec:
  description: Store signed bills of materials beside an image, as CycloneDX and as SPDX.
  params:
    - {name: image}
  workspaces:
    - {name: key, readOnly: true, description: "cosign.key and, unless it is empty, cosign.password"}
    - {name: source, readOnly: true, optional: true, description: Describe these sources in place of the image's layers.}
  steps:
    - name: describe
      image: TOOLS
      workingDir: $(workspaces.key.path)
      args: [$(params.image), $(workspaces.source.path)]
      script: |
        export COSIGN_PASSWORD="$([ ! -f cosign.password ] || cat cosign.password)"
        for format in cyclonedx spdx; do
          sextant image sbom --format $format -- "${2:-$1}" > /workspace/bill.json
          sextant image attest --key cosign.key --type $format --predicate /workspace/bill.json -- "$1"
        done
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: sign}
spec:
  description: Sign images.
  params:
    - {name: images, type: array}
  workspaces:
    - {name: key, readOnly: true, description: "cosign.key and, unless it is empty, cosign.password"}
  steps:
    - name: sign
      image: TOOLS
      workingDir: $(workspaces.key.path)
      args: ["$(params.images[*])"]
      script: |
        export COSIGN_PASSWORD="$([ ! -f cosign.password ] || cat cosign.password)"
        for image; do sextant image sign --key cosign.key -- "$image"; done
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: verify}
spec:
  description: Verify images by the cluster's ClusterImagePolicies, which the service account must be allowed to list.
  params:
    - {name: images, type: array}
  steps:
    - name: verify
      image: TOOLS
      workingDir: /workspace
      args: ["$(params.images[*])"]
      script: |
        sextant get clusterimagepolicies -o json > policies.json
        for image; do
          # provenance is signed a moment after the task that built the image has ended
          for pause in 0 2 8; do
            sleep $pause
            sextant image verify --policy policies.json -- "$image" && continue 2
          done
          exit 1
        done
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: deploy}
spec:
  description: Apply a manifest in which each repository among the images has got its digest, and wait for its first object.
  params:
    - {name: manifest}
    - {name: images, type: array}
    - {name: namespace, default: staging}
    - {name: condition, default: Available}
  workspaces: [{name: source, readOnly: true}]
  steps:
    - name: deploy
      image: TOOLS
      workingDir: $(workspaces.source.path)
      args: [$(params.manifest), $(params.namespace), $(params.condition), "$(params.images[*])"]
      script: |
        #!/usr/bin/env python3
        import pathlib, re, subprocess, sys
        manifest, namespace, condition, *images = sys.argv[1:]
        text = pathlib.Path(manifest).read_text()
        for image in map(str.strip, images):
            if not re.fullmatch(r"[\w.:/\[\]-]+@sha256:[0-9a-f]{64}", image):
                sys.exit(f"{image!r} is not NAME@DIGEST")
            name = re.escape(image.partition("@")[0])
            text, uses = re.subn(rf"(?<![\w.-]){name}(:[\w.-]+)?(@sha256:\w+)?(?![\w./-])", lambda _: image, text)
            if not uses:
                sys.exit(f"{manifest} does not use {image}")
        sextant = ["sextant", "--namespace", namespace]
        applied = subprocess.run([*sextant, "apply", "-f", "-"], input=text, text=True, stdout=subprocess.PIPE)
        print(applied.stdout, end="", flush=True)
        first = applied.stdout.partition(" ")[0]
        states = [f"condition={condition}"]
        if first.startswith("deployment.") and condition == "Available":  # that it is while its old pods still serve
            states.append('jsonpath={.status.conditions[?(@.type=="Progressing")].reason}=NewReplicaSetAvailable')
        for state in states if not applied.returncode else ():
            if subprocess.call([*sextant, "wait", f"--for={state}", "--timeout=5m", first]):
                sys.exit(f"{first} did not become ready: see 'sextant why --namespace {namespace} {first}'")
        sys.exit(applied.returncode)
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: python-dependencies}
spec:
  description: Install a Python project's dependencies, its test requirements and some tools, for python-run.
  params:
    - {name: directory, default: .}
    - {name: index, default: "https://pypi.org/simple"}
    - {name: tools, default: [pytest, ruff]}
  workspaces: [{name: source, readOnly: true}, {name: dependencies}]
  steps:
    - name: install
      image: TOOLS
      workingDir: /workspace
      env: [{name: PIP_INDEX_URL, value: $(params.index)}]
      args: [$(params.directory), "$(params.tools[*])"]
      script: |
        cp -a "$(workspaces.source.path)" copy
        sextant pipeline dependencies --target "$(workspaces.dependencies.path)/python" -- "copy/$@"
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: python-run}
spec:
  description: Run a command with the installed dependencies, in a copy of the sources. By default it runs the tests.
  params:
    - {name: directory, default: .}
    - {name: workingDir, default: ., description: Relative to the directory.}
    - {name: command, default: [python, -m, pytest, -q]}
    - {name: exitCodes, default: "0", description: Those that mean success.}
  workspaces: [{name: source, readOnly: true}, {name: dependencies, readOnly: true}]
  steps:
    - name: run
      image: TOOLS
      workingDir: /workspace
      args: [$(params.directory), $(params.workingDir), $(params.exitCodes), "$(params.command[*])"]
      script: |
        cp -a "$(workspaces.source.path)" copy
        cd "copy/$1"
        site="$(workspaces.dependencies.path)/python" passing="$3" code=0
        export PYTHONPATH="$PWD:$PWD/src:$site" PATH="$site/bin:/usr/local/bin:/usr/bin"
        cd "./$2"
        shift 3
        "$@" || code=$?
        case " $passing " in *" $code "*) ;; *) echo "$* has failed with exit code $code"; exit 1 ;; esac
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: python-build}
spec:
  description: Build the image that 'sextant dev' builds from Python sources, and push it.
  params:
    - {name: image}
    - {name: directory, default: .}
    - {name: index, default: "https://pypi.org/simple"}
    - {name: command, default: "", description: What the image runs if the project does not tell.}
  workspaces: [{name: source}]
  results: [{name: IMAGES, description: NAME@DIGEST}]
  steps:
    - name: build
      image: TOOLS
      workingDir: $(workspaces.source.path)
      env: [{name: PIP_INDEX_URL, value: $(params.index)}]
      args: [$(params.image), $(params.directory), $(params.command)]
      script: |
        built=$(sextant image build --python-sources --command="$3" --data-dir /workspace/data --push --tag "$1" -- "$2")
        printf %s "$built" | tee $(results.IMAGES.path)
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: build-dockerfile}
spec:
  description: Build a Dockerfile with buildah, as 'sextant dev' does, and push the image. RUN gets no credentials.
  params:
    - {name: image}
    - {name: directory, default: .}
    - {name: options, default: [], description: "Options of 'sextant image build', such as --file or --build-arg."}
  workspaces: [{name: source, readOnly: true}]
  results: [{name: IMAGES, description: NAME@DIGEST}]
  volumes: [{name: nothing, emptyDir: {}}, {name: build, emptyDir: {}}]
  stepTemplate:
    image: TOOLS
    volumeMounts:
      - {name: build, mountPath: /build}
      - {name: nothing, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
  steps:
    - name: pull
      workingDir: $(workspaces.source.path)
      args: [$(params.image), $(params.directory), "$(params.options[*])"]
      script: |
        image="$1" directory="$2"
        shift 2
        sextant image build --data-dir /build/data --pull-only --tag "$image" "$@" -- "$directory"
    # buildah makes a user namespace, in which it may mount. RUN can leave its chroot, so this container has neither
    # the credentials nor the results.
    - name: build
      workingDir: $(workspaces.source.path)
      securityContext: {appArmorProfile: {type: Localhost, localhostProfile: sextant-builder}}
      env:
        - {name: BUILDAH_ISOLATION, value: chroot}
        - {name: STORAGE_DRIVER, value: overlay}
        - {name: SEXTANT_BUILD_NETWORK, value: host}  # which is the pod's
      volumeMounts:
        - {name: nothing, mountPath: /tekton/creds, readOnly: true}
        - {name: nothing, mountPath: /tekton/home, readOnly: true}
        - {name: nothing, mountPath: /tekton/results, readOnly: true}
      args: [$(params.image), $(params.directory), "$(params.options[*])"]
      script: |
        image="$1" directory="$2"
        shift 2
        buildah --root /build/probe --runroot /build/probe images > /dev/null || export STORAGE_DRIVER=vfs
        sextant image build --data-dir /build/data --output /build/image.tar --tag "$image" "$@" -- "$directory"
    - name: push
      workingDir: /
      args: [$(params.image)]
      script: |
        [ -f /build/image.tar ] && [ ! -L /build/image.tar ] || { echo "the build has left no archive"; exit 1; }
        built=$(sextant image push -- /build/image.tar "$1")
        printf %s "$built" | tee $(results.IMAGES.path)
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: build-dockerfile-privileged}
spec:
  description: The same for nodes that deny user namespaces to pods. The step is privileged, so RUN has the node.
  params:
    - {name: image}
    - {name: directory, default: .}
    - {name: options, default: [], description: "Options of 'sextant image build', such as --file or --build-arg."}
  workspaces: [{name: source, readOnly: true}]
  results: [{name: IMAGES, description: NAME@DIGEST}]
  steps:
    - name: build
      image: TOOLS
      workingDir: $(workspaces.source.path)
      securityContext: {privileged: true}
      env:
        - {name: BUILDAH_ISOLATION, value: chroot}
        - {name: STORAGE_DRIVER, value: overlay}
        - {name: SEXTANT_BUILD_NETWORK, value: host}  # which is the pod's
      args: [$(params.image), $(params.directory), "$(params.options[*])"]
      script: |
        image="$1" directory="$2"
        shift 2
        built=$(sextant image build --data-dir /workspace/data --push --tag "$image" "$@" -- "$directory")
        printf %s "$built" | tee $(results.IMAGES.path)
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: go-dependencies}
spec:
  description: Download a Go module's dependencies, so that the other Go tasks need no network.
  params:
    - {name: directory, default: .}
    - {name: proxy, default: "https://proxy.golang.org"}
  workspaces: [{name: source, readOnly: true}, {name: dependencies}]
  steps:
    - name: download
      image: TOOLS
      workingDir: $(workspaces.source.path)/$(params.directory)
      env: [{name: GOPROXY, value: $(params.proxy)}, {name: GOPATH, value: $(workspaces.dependencies.path)/go}]
      command: [go, list, -deps, -test, -f, "{{with .Module}}{{if eq .Path $.ImportPath}}{{.}}{{end}}{{end}}", ./...]
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: go-format}
spec:
  description: Fail if gofmt would change a file, and show the change.
  params: [{name: directory, default: .}]
  workspaces: [{name: source, readOnly: true}]
  steps:
    - name: format
      image: TOOLS
      workingDir: $(workspaces.source.path)/$(params.directory)
      script: |
        find . \( -name vendor -o -name testdata \) -prune -o -name '*.go' -exec gofmt -d {} + > /workspace/diff || failed=1
        cat /workspace/diff
        [ -z "$failed" ] && [ ! -s /workspace/diff ] || { echo "the sources are not formatted: run gofmt -w ."; exit 1; }
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: go-vet}
spec:
  description: Run go vet.
  params:
    - {name: directory, default: .}
  workspaces:
    - {name: source, readOnly: true}
    - {name: dependencies, readOnly: true}
    - {name: cache, optional: true, mountPath: /cache, description: Keeps compiled packages between runs.}
  steps:
    - name: vet
      image: TOOLS
      workingDir: $(workspaces.source.path)/$(params.directory)
      env:
        - {name: GOPROXY, value: "off"}
        - {name: GOPATH, value: $(workspaces.dependencies.path)/go}
        - {name: GOCACHE, value: /cache/go}
      command: [go, vet, ./...]
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: go-test}
spec:
  description: Run the tests, in a copy of the sources.
  params:
    - {name: directory, default: .}
    - {name: arguments, default: [./...]}
  workspaces:
    - {name: source, readOnly: true}
    - {name: dependencies, readOnly: true}
    - {name: cache, optional: true, mountPath: /cache, description: Keeps compiled packages between runs.}
  steps:
    - name: test
      image: TOOLS
      workingDir: /workspace
      env:
        - {name: GOPROXY, value: "off"}
        - {name: GOPATH, value: $(workspaces.dependencies.path)/go}
        - {name: GOCACHE, value: /cache/go}
      args: [$(params.directory), "$(params.arguments[*])"]
      script: |
        cp -a "$(workspaces.source.path)" copy
        cd "copy/$1"
        shift
        go test "$@"
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: go-build}
spec:
  description: Build a program, with the time zones in it, into the sources, for a recipe to copy.
  params:
    - {name: directory, default: .}
    - {name: package, default: .}
    - {name: output}
  workspaces:
    - {name: source}
    - {name: dependencies, readOnly: true}
    - {name: cache, optional: true, mountPath: /cache, description: Keeps compiled packages between runs.}
  steps:
    - name: build
      image: TOOLS
      workingDir: $(workspaces.source.path)/$(params.directory)
      env:
        - {name: GOPROXY, value: "off"}
        - {name: GOPATH, value: $(workspaces.dependencies.path)/go}
        - {name: GOCACHE, value: /cache/go}
      command: [go, build, -tags=timetzdata, -o, $(params.output), --, $(params.package)]
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: status-token}
spec:
  description: Fail if commit-status would have no token, so that a run does not deploy what it cannot report.
  params:
    - {name: secret, description: The Secret whose key token may set statuses.}
  steps:
    - name: check
      image: TOOLS
      env: [{name: FORGE_TOKEN, valueFrom: {secretKeyRef: {name: $(params.secret), key: token, optional: true}}}]
      args: [$(params.secret)]
      script: |
        case "$FORGE_TOKEN" in *[![:space:]]*) exit 0 ;; esac
        echo "the Secret $1 has no token: run 'sextant pipeline init --status-token-file FILE', then 'sextant pipeline start'"
        exit 1
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: commit-status}
spec:
  description: Report a run's outcome as the status of its commit on GitHub, GitLab or Gitea.
  params:
    - {name: forge, description: "github, gitlab or gitea"}
    - {name: url, description: The repository.}
    - {name: commit}
    - {name: state, description: "Running, or the status of a pipeline's tasks."}
    - {name: secret, description: The Secret whose key token may set statuses.}
    - {name: context, default: sextant, description: Tells this status from the commit's others.}
    - {name: run, default: the run}
    - {name: targetUrl, default: ""}
    - {name: api, default: "", description: "The API's root, if the repository's URL does not tell it."}
    - {name: required, default: Succeeded, description: "A task's status; Completed is a success only if it Succeeded."}
    - {name: tolerated, default: "", description: "Statuses of tasks with onError: continue, whose failure is excused."}
  steps:
    - name: report
      image: TOOLS
      env: [{name: FORGE_TOKEN, valueFrom: {secretKeyRef: {name: $(params.secret), key: token}}}]
      command: [sextant, pipeline, report]
      args:
        - --forge=$(params.forge)
        - --url=$(params.url)
        - --commit=$(params.commit)
        - --state=$(params.state)
        - --context=$(params.context)
        - --run=$(params.run)
        - --target-url=$(params.targetUrl)
        - --api=$(params.api)
        - --required=$(params.required)
        - --tolerated=$(params.tolerated)
